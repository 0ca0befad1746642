# A zone fails 15% of the calls of 20 services with 1.5 calls a second each. Their pooled evidence moves them within 30 s.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: quiet-services}
spec:
  topology: topologies/two-zones.yaml
  select:
    zone: {zone: first}
    home: {region: first}
  services:
    - {name: quiet-1.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-2.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-3.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-4.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-5.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-6.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-7.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-8.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-9.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-10.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-11.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-12.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-13.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-14.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-15.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-16.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-17.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-18.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-19.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: quiet-20.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
    - {name: control.shop, port: 8080, backendsPerZone: 1, latency: 10ms, within: $home}
  policies:
    - targetRefs: [{kind: Service, name: control}]
      pathHealth: 'Off'
      capacityEstimate: 'Off'
  clients:
    - {service: quiet-1.shop, within: $zone, rate: 1.5}
    - {service: quiet-2.shop, within: $zone, rate: 1.5}
    - {service: quiet-3.shop, within: $zone, rate: 1.5}
    - {service: quiet-4.shop, within: $zone, rate: 1.5}
    - {service: quiet-5.shop, within: $zone, rate: 1.5}
    - {service: quiet-6.shop, within: $zone, rate: 1.5}
    - {service: quiet-7.shop, within: $zone, rate: 1.5}
    - {service: quiet-8.shop, within: $zone, rate: 1.5}
    - {service: quiet-9.shop, within: $zone, rate: 1.5}
    - {service: quiet-10.shop, within: $zone, rate: 1.5}
    - {service: quiet-11.shop, within: $zone, rate: 1.5}
    - {service: quiet-12.shop, within: $zone, rate: 1.5}
    - {service: quiet-13.shop, within: $zone, rate: 1.5}
    - {service: quiet-14.shop, within: $zone, rate: 1.5}
    - {service: quiet-15.shop, within: $zone, rate: 1.5}
    - {service: quiet-16.shop, within: $zone, rate: 1.5}
    - {service: quiet-17.shop, within: $zone, rate: 1.5}
    - {service: quiet-18.shop, within: $zone, rate: 1.5}
    - {service: quiet-19.shop, within: $zone, rate: 1.5}
    - {service: quiet-20.shop, within: $zone, rate: 1.5}
    - {service: control.shop, within: $zone, rate: 1.5}
  steps:
    - {name: fault, at: 15s, errors: {scope: $zone, percent: 15, status: INTERNAL}}
  duration: 70s
  expect:
    # The control makes 4.8% of the calls.
    - {name: left, from: 45s, inZoneSharePercent: {max: 10}}
    - {name: control, from: 45s, service: control.shop, inZoneSharePercent: {min: 95}}
