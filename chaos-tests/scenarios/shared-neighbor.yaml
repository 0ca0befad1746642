# Two regions spill, and one of them reaches only the neighbor that they share. All stay within 5 points of the optimal
# 80% utilization.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: shared-neighbor}
spec:
  topology: topologies/four-regions.yaml
  select:
    home: {region: first}
  services:
    - name: checkout.shop
      port: 8080
      backendsPerZone: 3
      latency: 25ms
      capacity: {callsPerSecond: 40, declaredIn: [all]}
  clients:
    - {service: checkout.shop, within: $home, rate: 72, kinds: [rust, grpc-go]}
    - {service: checkout.shop, within: {region: us-west}, rate: 72, kinds: [rust, grpc-go]}
    - {service: checkout.shop, within: {region: eu-west}, rate: 24, kinds: [rust, grpc-go]}
    - {service: checkout.shop, within: {region: ap-south}, rate: 24, kinds: [rust, grpc-go]}
  steps:
    - {name: west, at: 5s, partition: {from: $home, scope: {region: us-west}, what: [backends]}}
    - {name: south, at: 5s, partition: {from: $home, scope: {region: ap-south}, what: [backends]}}
  duration: 45s
  expect:
    - {name: utilization, after: south, utilizationPercent: {service: checkout.shop, max: 85, within: 15s}}
