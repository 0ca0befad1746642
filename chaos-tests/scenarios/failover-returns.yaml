# The backends of the failover region with weight 70 are silent for 15 s. All clients return at the control plane's pace.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: failover-returns}
spec:
  topology: topologies/two-zones.yaml
  select:
    zone: {zone: first}
    home: {region: first}
    failover: {region: us-west}
    other: {region: eu-west}
  services:
    - name: checkout.shop
      port: 8080
      backendsPerZone: 3
      latency: 10ms
      zones: [{scope: $home, backends: 0}]
  clients:
    - {service: checkout.shop, within: $zone, rate: 250, kinds: [rust, grpcio, envoy]}
  steps:
    - {name: fault, at: 8s, partition: {scope: $failover, what: [backends]}}
    - {name: heal, at: 23s, heal: {}}
  duration: 113s
  expect:
    - {name: returns, from: 92s, perKind: true, regionShares: {$failover: 0.7, $other: 0.3}, tolerancePoints: 3}
