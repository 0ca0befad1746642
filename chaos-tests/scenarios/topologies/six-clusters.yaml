# Three regions, each with two clusters that span its three zones.
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: six-clusters}
spec:
  regions:
    - name: us-east
      zones: [us-east-1a, us-east-1b, us-east-1c]
      clusters:
        - {name: use1-a, network: backbone, controlPlane: {address: portolan.use1-a.example.com, voter: true}}
        - {name: use1-b, network: backbone, controlPlane: {address: portolan.use1-b.example.com}}
    - name: us-west
      zones: [us-west-2a, us-west-2b, us-west-2c]
      clusters:
        - {name: usw2-a, network: backbone, controlPlane: {address: portolan.usw2-a.example.com, voter: true}}
        - {name: usw2-b, network: backbone, controlPlane: {address: portolan.usw2-b.example.com}}
    - name: eu-west
      zones: [eu-west-1a, eu-west-1b, eu-west-1c]
      clusters:
        - {name: euw1-a, network: backbone, controlPlane: {address: portolan.euw1-a.example.com, voter: true}}
        - {name: euw1-b, network: backbone, controlPlane: {address: portolan.euw1-b.example.com}}
  links:
    - {between: [us-east, us-west], rtt: 65ms}
    - {between: [us-east, eu-west], rtt: 90ms}
    - {between: [us-west, eu-west], rtt: 145ms}
  failover:
    us-east: [{region: us-west, weight: 100}]
    us-west: [{region: us-east, weight: 100}]
