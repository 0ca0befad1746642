# A zone fails every call. The only other one is 80% busy, and collapses under both zones' calls. It does not keep collapsing.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: last-zone-collapses}
spec:
  topology: topologies/two-zones.yaml
  needs: {zones: 2}
  select:
    zone: {zone: first}
    other: {zone: second}
    home: {region: first}
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 3, latency: 10ms, within: $home, capacity: {callsPerSecond: 42, queue: 84}}
  clients:
    - {service: checkout.shop, within: $home, rate: 100, kinds: [grpcio]}
  steps:
    - {name: fault, at: 20s, errors: {scope: $zone, percent: 100}}
  duration: 150s
  expect:
    - {name: neighbor, from: 40s, clientsIn: $other, successPercent: {min: 90}}
    - {name: total, from: 40s, successPercent: {min: 52}}
