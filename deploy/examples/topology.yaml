# Three clusters in three regions. The same file goes into every cluster:
#   portolan topology check --strict deploy/examples/topology.yaml
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata:
  name: production # also the trust domain of the clusters' certificates
spec:
  regions:
    - name: us-east-1
      zones: [us-east-1a, us-east-1b]
      clusters:
        # The address of each cluster's Service portolan-peers, under a name that every cluster can resolve.
        # TrafficPolicies and Drains in the Kubernetes of a config cluster hold for all: one is enough.
        - {name: use1, network: backbone, controlPlane: {address: portolan.use1.example.com, voter: true, writer: true, config: true}}
    - name: us-west-2
      zones: [us-west-2a, us-west-2b]
      clusters:
        - {name: usw2, network: backbone, controlPlane: {address: portolan.usw2.example.com, voter: true, writer: true}}
    - name: eu-west-1
      zones: [eu-west-1a, eu-west-1b]
      clusters:
        - {name: euw1, network: backbone, controlPlane: {address: portolan.euw1.example.com, voter: true}}
  links:
    - {between: [us-east-1, us-west-2], rtt: 62ms, cost: 2}
    - {between: [us-east-1, eu-west-1], rtt: 76ms, cost: 3}
    - {between: [us-west-2, eu-west-1], rtt: 135ms, cost: 5}
  failover:
    us-east-1: [{region: us-west-2, weight: 70}, {region: eu-west-1, weight: 30}]
    us-west-2: [{region: us-east-1, weight: 80}, {region: eu-west-1, weight: 20}]
    eu-west-1: [{region: us-east-1, weight: 90}, {region: us-west-2, weight: 10}]
