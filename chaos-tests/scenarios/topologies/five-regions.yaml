# Five regions with one zone each. Three of them fail over to us-central, and ap-south is nobody's failover target.
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: five-regions}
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
    - name: us-central
      zones: [us-central-1a]
      clusters:
        - {name: usc1, network: backbone, controlPlane: {address: portolan.usc1.example.com}}
    - name: ap-south
      zones: [ap-south-1a]
      clusters:
        - {name: aps1, network: backbone, controlPlane: {address: portolan.aps1.example.com}}
  failover:
    us-east: [{region: us-central, weight: 100}]
    us-west: [{region: us-central, weight: 100}]
    eu-west: [{region: us-central, weight: 100}]
