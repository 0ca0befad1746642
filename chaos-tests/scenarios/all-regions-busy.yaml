# Every region runs at 95% of its capacity. Moving calls gains nothing, so they stay in their zone.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: all-regions-busy}
spec:
  topology: topologies/two-zones.yaml
  services:
    - name: checkout.shop
      port: 8080
      backendsPerZone: 3
      latency: 50ms
      capacity: {callsPerSecond: 20, declaredIn: [all]}
  clients:
    - {service: checkout.shop, rate: 28.5, kinds: [rust, grpc-go]}
  duration: 30s
  expect:
    - {name: stays, inZoneSharePercent: {min: 98}}
    - {name: utilization, utilizationPercent: {service: checkout.shop, max: 100}}
