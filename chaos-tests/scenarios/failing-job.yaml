# For 40 s, every call of one job is answered NOT_FOUND. That is no outage, so by default no call leaves its zone.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: failing-job}
spec:
  topology: topologies/two-zones.yaml
  needs: {zones: 2}
  select:
    zone: {zone: first}
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 3, latency: 10ms}
  clients:
    - service: checkout.shop
      within: $zone
      rate: 150
      kinds: [grpcio]
      job: {at: 10s, calls: 2000, over: 40s, notFoundPercent: 100}
  duration: 52s
  expect:
    - {name: zone, from: 10s, inZoneSharePercent: {min: 100}}
    - {name: succeeds, successPercent: {min: 99.9}}
