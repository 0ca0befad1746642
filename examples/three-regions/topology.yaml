# A federation of three regions with two clusters each. To validate it and print each zone's failover order:
#
#   portolan topology check --strict examples/three-regions/topology.yaml
#
# Every cluster uses the same file.
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata:
  name: three-regions             # also the trust domain of the clusters' certificates
spec:
  regions:
    - name: us-east
      zones: [us-east-1a, us-east-1b, us-east-1c]       # zone names are unique in the whole topology
      clusters:
        - name: use1-a
          zones: [us-east-1a, us-east-1b]               # without `zones`: all zones of the region
          network: backbone                             # clusters on one network reach each other's pods directly
          controlPlane:
            address: portolan.use1-a.example.com        # the peer port is 7443 unless given, as in `host:8443`
            voter: true                                 # Raft voters: use an odd number, in different regions
        - name: use1-b
          zones: [us-east-1b, us-east-1c]               # us-east-1b is shared; clients prefer their own cluster
          network: backbone
          controlPlane: {address: portolan.use1-b.example.com}          # not a voter, so a Raft learner

    - name: us-west
      zones: [us-west-2a, us-west-2b, us-west-2c]
      clusters:
        - name: usw2-a
          zones: [us-west-2a, us-west-2b]
          network: backbone
          controlPlane: {address: portolan.usw2-a.example.com, voter: true}
        - name: usw2-b
          zones: [us-west-2b, us-west-2c]
          network: backbone
          controlPlane: {address: portolan.usw2-b.example.com}

    - name: eu-west
      zones: [eu-west-1a, eu-west-1b, eu-west-1c]
      clusters:
        - name: euw1-a
          zones: [eu-west-1a, eu-west-1b]
          network: backbone
          controlPlane: {address: portolan.euw1-a.example.com, voter: true}
        - name: euw1-b
          zones: [eu-west-1b, eu-west-1c]
          network: backbone
          controlPlane: {address: portolan.euw1-b.example.com}

  # Distances between regions. Regions that `failover` does not name are ordered by cost, then by round-trip time.
  # A link applies in both directions unless it sets `symmetric: false`.
  links:
    - {between: [us-east, us-west], rtt: 62ms, cost: 2}
    - {between: [us-east, eu-west], rtt: 76ms, cost: 3}
    - {between: [us-west, eu-west], rtt: 135ms, cost: 5}

  # Where a region's traffic goes when it has no capacity left. Weights are relative.
  failover:
    us-east: [{region: us-west, weight: 70}, {region: eu-west, weight: 30}]
    us-west: [{region: us-east, weight: 80}, {region: eu-west, weight: 20}]
    eu-west: [{region: us-east, weight: 90}, {region: us-west, weight: 10}]
