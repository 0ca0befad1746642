# A zone is unreachable, and the only other one has room for half of its calls. Clients drop the rest, so that the other
# zone does not collapse. Without path health, half of all calls succeed.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: last-zone-overloaded}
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
    - {service: checkout.shop, within: $home, rate: 100, kinds: [grpcio]}
  steps:
    - {name: fault, at: 20s, partition: {scope: $zone, what: [backends], unreadyAfter: 10m}}
    - {name: heal, at: 90s, heal: {}}
  duration: 115s
  expect:
    - {name: neighbor, from: 30s, until: 90s, clientsIn: $other, successPercent: {min: 80}}
    - {name: total, from: 30s, until: 90s, successPercent: {min: 52}}
    - {name: back, from: 105s, successPercent: {min: 99}}
