# All backends start to fail half of their calls. Calls stay in their zone.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: bad-release}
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
    - {service: checkout.shop, within: $zone, rate: 300, kinds: [rust, grpcio, envoy]}
  steps:
    - {name: fault, at: 6s, errors: {scope: all, percent: 50, status: INTERNAL}}
  duration: 45s
  expect:
    - {name: stays, after: fault, perKind: true, inZoneSharePercent: {min: 95}}
    - {name: succeeds, after: fault, successPercent: {min: 49}}
