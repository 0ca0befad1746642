# All backends answer 20% of their calls with NOT_FOUND. Calls stay in their zone.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: not-found-everywhere}
spec:
  topology: topologies/two-zones.yaml
  select:
    zone: {zone: first}
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 3, latency: 10ms}
  policies:
    - targetRefs: [{kind: Namespace, name: shop}]
      pathHealth: Enforce
  clients:
    - {service: checkout.shop, within: $zone, rate: 250, kinds: [rust, grpcio, envoy]}
  steps:
    - {name: fault, at: 0s, errors: {scope: all, percent: 20, status: NOT_FOUND}}
  duration: 45s
  expect:
    - {name: stays, after: fault, perKind: true, inZoneSharePercent: {min: 95}}
    - {name: succeeds, after: fault, successPercent: {min: 79}}
