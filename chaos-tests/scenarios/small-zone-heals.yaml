# Both zones of a region fail every call. The smaller one heals, and the other regions then fail 30%. It has room for half
# of the calls, and is not given all of them.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: small-zone-heals}
spec:
  topology: topologies/two-zones.yaml
  needs: {zones: 2, regions: 3}
  select:
    zone: {zone: first}
    small: {zone: second}
    near: {region: second}
    far: {region: third}
  services:
    - name: checkout.shop
      port: 8080
      backendsPerZone: 6
      latency: 10ms
      capacity: {callsPerSecond: 50, queue: 100}
      zones: [{scope: $small, backends: 2}]
  clients:
    - {service: checkout.shop, within: $zone, rate: 200, kinds: [grpcio]}
  steps:
    - {name: fault, at: 25s, errors: {scope: $zone, percent: 100}}
    - {name: small, at: 25s, errors: {scope: $small, percent: 100}}
    - {name: healed, at: 38s, heal: {step: small}}
    - {name: near, at: 40s, errors: {scope: $near, percent: 30}}
    - {name: far, at: 40s, errors: {scope: $far, percent: 30}}
  duration: 70s
  expect:
    - {name: total, after: far, successPercent: {min: 75}}
    - {name: utilization, after: far, utilizationPercent: {service: checkout.shop, max: 140, over: 1s}}
