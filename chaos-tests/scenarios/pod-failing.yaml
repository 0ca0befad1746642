# One backend among a zone's ten fails every call. Clients avoid it and stay in the zone. They try it again for about 2 s after
# each ejection, which costs up to 1% of the calls in a window of 20 s.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: pod-failing}
spec:
  topology: topologies/two-zones.yaml
  select:
    zone: {zone: first}
  services:
    - name: checkout.shop
      port: 8080
      backendsPerZone: 3
      latency: 10ms
      zones: [{scope: $zone, backends: 10}]
  policies:
    - targetRefs: [{kind: Namespace, name: shop}]
      pathHealth: Enforce
  clients:
    - {service: checkout.shop, within: $zone, rate: 300, kinds: [rust, grpcio, envoy]}
  steps:
    - {name: fault, at: 8s, errors: {scope: $zone, count: 1, percent: 100}}
  duration: 44s
  expect:
    - {name: recovers, after: fault, perKind: true, successPercent: {min: 98, within: 15s, minCalls: 6000}}
    - {name: stays, after: fault, perKind: true, inZoneSharePercent: {min: 95}}
