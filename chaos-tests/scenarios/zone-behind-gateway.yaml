# A region without backends calls other networks. One zone behind a gateway fails every call, and is left within 5 s.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: zone-behind-gateway}
spec:
  networks: perCluster
  topology: topologies/two-zones.yaml
  needs: {regions: 3}
  select:
    zone: {zone: first}
    home: {region: first}
  services:
    - name: checkout.shop
      port: 8080
      backendsPerZone: 3
      latency: 10ms
      zones: [{scope: $home, backends: 0}]
  clients:
    - {service: checkout.shop, within: $zone, rate: 125, kinds: [rust, grpcio, envoy]}
  steps:
    - {name: fault, at: 8s, errors: {scope: {zone: first, failoverOf: $home}, percent: 100}}
  duration: 63s
  expect:
    - {name: recovers, after: fault, perKind: true, successPercent: {min: 99, within: 5s, minCalls: 6000}}
