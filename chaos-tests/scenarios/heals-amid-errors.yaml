# A zone fails every call and is left. Then it heals, and all zones answer 20% with NOT_FOUND. Calls return.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: heals-amid-errors}
spec:
  topology: topologies/two-zones.yaml
  needs: {zones: 2}
  select:
    zone: {zone: first}
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 3, latency: 10ms}
  policies:
    - targetRefs: [{kind: Namespace, name: shop}]
      locality: {failback: {holdDown: 5s, ramp: 5s}}
  clients:
    - {service: checkout.shop, within: $zone, rate: 300, kinds: [grpcio]}
  steps:
    - {name: fault, at: 40s, errors: {scope: $zone, percent: 100}}
    - {name: shared, at: 48s, errors: {scope: all, percent: 20, status: NOT_FOUND}}
    - {name: still, at: 48s, errors: {scope: $zone, percent: 100}}
    - {name: healed, at: 68s, heal: {step: still}}
  duration: 165s
  expect:
    - {name: back, from: 140s, inZoneSharePercent: {min: 90}}
