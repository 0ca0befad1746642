# A zone is cut off while no client calls it. Then its neighbor turns unready. gRPC reports no call that waits for its first
# connection, and the clients still move on within 5 s.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: standby-unreachable}
spec:
  topology: topologies/two-zones.yaml
  needs: {regions: 2, zones: 2}
  select:
    zone: {zone: first}
    other: {zone: second}
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 3, latency: 10ms}
  clients:
    - {service: checkout.shop, within: $zone, rate: 250, kinds: [grpcio]}
  steps:
    - {name: cut, at: 8s, partition: {scope: $other, what: [backends]}}
    - {name: unready, at: 12s, degrade: {scope: $zone, percent: 100}}
  duration: 42s
  expect:
    - {name: recovers, after: unready, successPercent: {min: 99, within: 5s, minCalls: 6000}}
