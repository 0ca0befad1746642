# Four regions with one zone each. us-east and us-west both fail over to eu-west.
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: four-regions}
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
    - name: ap-south
      zones: [ap-south-1a]
      clusters:
        - {name: aps1, network: backbone, controlPlane: {address: portolan.aps1.example.com}}
  links:
    - {between: [us-east, us-west], rtt: 62ms, cost: 2}
    - {between: [us-east, eu-west], rtt: 76ms, cost: 3}
    - {between: [us-west, eu-west], rtt: 135ms, cost: 5}
    - {between: [us-west, ap-south], rtt: 220ms, cost: 6}
    - {between: [eu-west, ap-south], rtt: 120ms, cost: 5}
    - {between: [us-east, ap-south], rtt: 190ms, cost: 7}
  failover:
    us-east: [{region: eu-west, weight: 100}]
    us-west: [{region: eu-west, weight: 70}, {region: ap-south, weight: 30}]
    eu-west: [{region: us-east, weight: 100}]
    ap-south: [{region: eu-west, weight: 100}]
