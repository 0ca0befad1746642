# An autoscaler triples the backends of two services, and the new ones are unready for 30 s. Calls stay in their zone,
# whether path health is enforced or only observed.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: scale-up}
spec:
  topology: topologies/two-zones.yaml
  select:
    home: {region: first}
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 9, latency: 5ms}
    - {name: observed.shop, port: 8080, backendsPerZone: 3, latency: 5ms}
  policies:
    - targetRefs: [{kind: Service, name: observed}]
      pathHealth: Observe
      capacityEstimate: Observe
  clients:
    - {service: checkout.shop, within: $home, rate: 75}
    - {service: observed.shop, within: $home, rate: 75}
  steps:
    - {name: enforced, at: 5s, scaleUp: {service: checkout.shop, from: 3, readyAfter: 30s}}
    - {name: observed, at: 5s, scaleUp: {service: observed.shop, from: 1, readyAfter: 30s}}
  duration: 45s
  expect:
    - {name: zone, from: 5s, until: 45s, service: checkout.shop, inZoneSharePercent: {min: 97}}
    - {name: region, from: 5s, until: 45s, service: checkout.shop, regionShares: {$home: 1}, tolerancePoints: 1}
    - {name: observed-zone, from: 5s, until: 45s, service: observed.shop, inZoneSharePercent: {min: 97}}
    - {name: observed-region, from: 5s, until: 45s, service: observed.shop, regionShares: {$home: 1}, tolerancePoints: 1}
    - {name: failed, failed: {max: 0}}
