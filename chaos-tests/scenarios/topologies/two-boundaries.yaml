# Three regions with one zone each. Two are in one boundary, and fail over to the third in part.
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: two-boundaries}
spec:
  regions:
    - name: us-east
      zones: [us-east-1a]
      clusters:
        - {name: use1, network: backbone, controlPlane: {address: portolan.use1.example.com, voter: true}}
    - name: us-west
      zones: [us-west-2a]
      clusters:
        - {name: usw2, network: backbone, controlPlane: {address: portolan.usw2.example.com, voter: true}}
    - name: eu-west
      zones: [eu-west-1a]
      clusters:
        - {name: euw1, network: backbone, controlPlane: {address: portolan.euw1.example.com, voter: true}}
  boundaries: {us: [us-east, us-west], eu: [eu-west]}
  links:
    - {between: [us-east, us-west], rtt: 62ms, cost: 2}
    - {between: [us-east, eu-west], rtt: 76ms, cost: 3}
    - {between: [us-west, eu-west], rtt: 135ms, cost: 5}
  failover:
    us-east: [{region: us-west, weight: 70}, {region: eu-west, weight: 30}]
    us-west: [{region: us-east, weight: 80}, {region: eu-west, weight: 20}]
    eu-west: [{region: us-east, weight: 90}, {region: us-west, weight: 10}]
