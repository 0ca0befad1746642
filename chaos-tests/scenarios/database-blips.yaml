# A shared database fails all regions for 1 s, every 30 s. Calls stay in their zone, and fail only in those seconds.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: database-blips}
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
    - {service: checkout.shop, within: $zone, rate: 250, kinds: [grpcio]}
    - {service: control.shop, within: $zone, rate: 250, kinds: [grpcio]}
  steps:
    - {name: blip-1, at: 10s, errors: {scope: all, percent: 100, status: INTERNAL}}
    - {name: end-1, at: 11s, heal: {}}
    - {name: blip-2, at: 40s, errors: {scope: all, percent: 100, status: INTERNAL}}
    - {name: end-2, at: 41s, heal: {}}
    - {name: blip-3, at: 70s, errors: {scope: all, percent: 100, status: INTERNAL}}
    - {name: end-3, at: 71s, heal: {}}
  duration: 102s
  expect:
    - {name: zone, from: 10s, until: 80s, service: checkout.shop, inZoneSharePercent: {min: 90}}
    - {name: region, from: 10s, until: 80s, service: checkout.shop, regionShares: {$home: 1}, tolerancePoints: 1}
    - {name: back, from: 80s, service: checkout.shop, inZoneSharePercent: {min: 100}}
    - {name: succeeds, service: checkout.shop, successPercent: {min: 96}}
    - {name: control, service: control.shop, successPercent: {min: 96}}
