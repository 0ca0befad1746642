# As in last-zone-overloaded, but the unreachable pods become unready, as those of a dead node do. Clients keep dropping the
# calls for which the other zone has no room, and stop when the pods are back.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: last-zone-unready}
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
    - {service: checkout.shop, within: $home, rate: 100, kinds: [rust]}
  steps:
    - {name: fault, at: 20s, partition: {scope: $zone, what: [backends], unreadyAfter: 40s}}
    - {name: heal, at: 100s, heal: {}}
  duration: 130s
  expect:
    - {name: neighbor, from: 30s, until: 100s, clientsIn: $other, successPercent: {min: 90}}
    - {name: unready, from: 62s, until: 100s, successPercent: {min: 60}}
    - {name: back, from: 115s, successPercent: {min: 99}}
