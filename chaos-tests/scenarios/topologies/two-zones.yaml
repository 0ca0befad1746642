# Three regions, each with one cluster in two zones.
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: two-zones}
spec:
  regions:
    - name: us-east
      zones: [us-east-1a, us-east-1b]
      clusters:
        - {name: use1, network: backbone, controlPlane: {address: portolan.use1.example.com, voter: true}}
    - name: us-west
      zones: [us-west-2a, us-west-2b]
      clusters:
        - {name: usw2, network: backbone, controlPlane: {address: portolan.usw2.example.com, voter: true}}
    - name: eu-west
      zones: [eu-west-1a, eu-west-1b]
      clusters:
        - {name: euw1, network: backbone, controlPlane: {address: portolan.euw1.example.com, voter: true}}
  links:
    - {between: [us-east, us-west], rtt: 62ms, cost: 2}
    - {between: [us-east, eu-west], rtt: 76ms, cost: 3}
    - {between: [us-west, eu-west], rtt: 135ms, cost: 5}
  failover:
    us-east: [{region: us-west, weight: 70}, {region: eu-west, weight: 30}]
    us-west: [{region: us-east, weight: 80}, {region: eu-west, weight: 20}]
    eu-west: [{region: us-east, weight: 90}, {region: us-west, weight: 10}]
