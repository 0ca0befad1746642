# A zone's demand doubles, until every call times out in its queue. It keeps what it can serve, and the next zone survives.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: zone-collapses}
spec:
  topology: topologies/two-zones.yaml
  needs: {zones: 2}
  select:
    zone: {zone: first}
    other: {zone: second}
    home: {region: first}
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 3, latency: 10ms, within: $home, capacity: {callsPerSecond: 50, queue: 100}}
  clients:
    - {service: checkout.shop, within: $zone, rate: 100, kinds: [grpcio]}
    - {service: checkout.shop, within: $other, rate: 25, kinds: [grpcio]}
  steps:
    - {name: surge, at: 20s, demand: {rate: 200, clientsIn: $zone}}
  duration: 70s
  expect:
    - {name: neighbor, after: surge, clientsIn: $other, successPercent: {min: 98}}
    - {name: recovers, from: 40s, successPercent: {min: 95}}
