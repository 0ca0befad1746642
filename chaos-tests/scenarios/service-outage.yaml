# A called service loses all of its pods. `status` reports the outage within 10 s, and until the pods return.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: service-outage}
spec:
  topology: topologies/two-zones.yaml
  select:
    zone: {zone: first}
  detect: 0s
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 1, latency: 5ms}
  clients:
    - {service: checkout.shop, within: $zone, rate: 105, kinds: [grpcio]}
  steps:
    - {name: kill, at: 5s, kill: {scope: all, what: [backends]}}
    - {name: restart, at: 20s, restart: {scope: all}}
  duration: 40s
  expect:
    - {name: healthy, until: 5s, noProblems: true}
    - {name: outage, from: 15s, until: 20s, problem: {kind: no_endpoints, mentions: checkout.shop}}
    - {name: recovers, from: 30s, successPercent: {min: 100}}
    - {name: cleared, from: 35s, noProblems: true}
