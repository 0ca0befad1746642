# One failover region fails every call. The other takes them over, and is then cut off for 5 s. Calls return to it as soon
# as it answers a probe.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: rescuer-cut-off}
spec:
  topology: topologies/two-zones.yaml
  needs: {regions: 3}
  select:
    zone: {zone: first}
    home: {region: first}
    failing: {region: second}
    rescuer: {region: third}
  services:
    - name: checkout.shop
      port: 8080
      backendsPerZone: 3
      latency: 10ms
      zones: [{scope: $home, backends: 0}]
  clients:
    - {service: checkout.shop, within: $zone, rate: 250, kinds: [grpcio]}
  steps:
    - {name: fault, at: 8s, errors: {scope: $failing, percent: 100}}
    - {name: cut, at: 20s, partition: {from: $home, scope: $rescuer, what: [backends]}}
    - {name: repair, at: 25s, heal: {step: cut}}
  duration: 55s
  expect:
    - {name: recovers, after: repair, successPercent: {min: 99, within: 5s, minCalls: 6000}}
