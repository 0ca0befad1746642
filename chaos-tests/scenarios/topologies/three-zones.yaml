# A region with three zones, and a remote region with one.
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: three-zones}
spec:
  regions:
    - name: us-east
      zones: [us-east-1a, us-east-1b, us-east-1c]
      clusters:
        - {name: use1, network: backbone, controlPlane: {address: portolan.use1.example.com, voter: true}}
    - name: us-west
      zones: [us-west-2a]
      clusters:
        - {name: usw2, network: backbone, controlPlane: {address: portolan.usw2.example.com}}
  links:
    - {between: [us-east, us-west], rtt: 62ms, cost: 2}
  failover:
    us-east: [{region: us-west, weight: 100}]
    us-west: [{region: us-east, weight: 100}]
