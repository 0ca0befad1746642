# A region without backends calls other networks. One Envoy of its own gateway goes silent, and then one of its main
# failover region. Each costs every kind of client at most 5 s, and the failover weights stay.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: gateway-silent}
spec:
  topology: topologies/two-zones.yaml
  needs: {regions: 2, zones: 2}
  networks: perCluster
  select:
    zone: {zone: first}
    home: {region: first}
    failover: {region: first, failoverOf: $home}
    far: {zone: second, in: $failover}
  services:
    - name: checkout.shop
      port: 8080
      backendsPerZone: 1
      latency: 10ms
      zones: [{scope: $home, backends: 0}]
  clients:
    - {service: checkout.shop, within: $zone, rate: 50, kinds: [rust, grpcio, grpc-go, grpc-java, grpc-js, envoy]}
  steps:
    - {name: own, at: 22s, partition: {scope: $zone, what: [gateways]}}
    - {name: other, at: 65s, partition: {scope: $far, what: [gateways]}}
  duration: 91s
  expect:
    - {name: before, until: 21s, failed: {max: 0}}
    - {name: own, from: 27s, until: 64s, perKind: true, successPercent: {min: 100}}
    - {name: other, from: 70s, perKind: true, successPercent: {min: 100}}
    - {name: by-weight, from: 27s, until: 64s, clientsIn: $home, regionShares: topology, tolerancePoints: 5}
