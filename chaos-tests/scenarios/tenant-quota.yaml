# One tenant makes twice the calls that its quota per backend allows, for 60 s. Other calls stay in their zone and succeed.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: tenant-quota}
spec:
  topology: topologies/two-zones.yaml
  select:
    zone: {zone: first}
    home: {region: first}
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 3, latency: 10ms}
    - {name: control.shop, port: 8080, backendsPerZone: 3, latency: 10ms, within: $home}
  policies:
    - targetRefs: [{kind: Namespace, name: shop}]
      pathHealth: Enforce
    - targetRefs: [{kind: Service, name: control}]
      pathHealth: 'Off'
      capacityEstimate: 'Off'
  clients:
    - service: checkout.shop
      within: $zone
      rate: 200
      kinds: [grpcio]
      job: {at: 10s, calls: 14400, over: 60s, quota: 40}
    - service: control.shop
      within: $zone
      rate: 200
      kinds: [grpcio]
      job: {at: 10s, calls: 14400, over: 60s, quota: 40}
  duration: 102s
  expect:
    - {name: zone, from: 10s, until: 70s, service: checkout.shop, inZoneSharePercent: {min: 90}}
    - {name: region, from: 10s, until: 70s, service: checkout.shop, regionShares: {$home: 1}, tolerancePoints: 1}
    - {name: back, from: 75s, service: checkout.shop, inZoneSharePercent: {min: 100}}
    - {name: succeeds, service: checkout.shop, successPercent: {min: 99.9}}
    - {name: control, service: control.shop, successPercent: {min: 99.9}}
