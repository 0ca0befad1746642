# A zone's demand doubles, and every call times out in its queue. The only other zone has no room for the excess, so
# clients drop it. Without path health, only the other zone's own calls succeed, which are a third of all.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: surge-without-room}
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
    - {name: surge, at: 20s, demand: {clientsIn: $zone, rate: 200}}
    - {name: calm, at: 100s, demand: {clientsIn: $zone, rate: 100}}
  duration: 125s
  expect:
    - {name: neighbor, from: 45s, until: 100s, clientsIn: $other, successPercent: {min: 90}}
    - {name: total, from: 45s, until: 100s, successPercent: {min: 60}}
    - {name: back, from: 115s, successPercent: {min: 99}}
