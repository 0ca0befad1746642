# All pods of a zone that runs at 80% fail for 4 s, and later get too many calls for 5 s. No client keeps avoiding some of
# them, which would overload the rest.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: busy-after-outage}
spec:
  topology: topologies/two-zones.yaml
  select:
    zone: {zone: first}
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 6, latency: 10ms, within: $zone, capacity: {callsPerSecond: 25, queue: 50}}
  clients:
    - {service: checkout.shop, within: $zone, rate: 120, kinds: [rust]}
  steps:
    - {name: outage, at: 10s, errors: {scope: all, percent: 100, status: UNAVAILABLE}}
    - {name: repair, at: 14s, heal: {}}
    - {name: surge, at: 35s, demand: {rate: 200}}
    - {name: calm, at: 40s, demand: {rate: 120}}
  duration: 75s
  expect:
    - {name: after-outage, from: 16s, until: 35s, successPercent: {min: 99}}
    - {name: after-surge, from: 52s, successPercent: {min: 99}}
