# The dashboard's tests watch this: a zone fails a third of its calls while its pods stay Ready, and then a region is drained.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: gray-failure}
spec:
  topology: ../scenarios/topologies/two-zones.yaml
  select:
    zone: {zone: first}
    home: {region: first}
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 2, latency: 5ms}
  policies:
    - targetRefs: [{kind: Namespace, name: shop}]
      pathHealth: Enforce
  clients:
    - {service: checkout.shop, within: $zone, rate: 200, timeout: 5s}
  steps:
    - {name: errors, at: 26s, errors: {scope: $zone, percent: 30}}
    - {name: drain, at: 55s, drain: {scope: $home, over: 2s}}
  duration: 90s
  expect:
    - {name: in-zone, from: 0s, until: 26s, inZoneSharePercent: {min: 90}}
