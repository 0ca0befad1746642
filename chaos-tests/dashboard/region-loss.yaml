# The dashboard's tests watch this: us-east fails some calls, loses its backends, then its control planes, and then recovers.
# Each step waits for the test, so the times are the earliest ones. The test also ends the run.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: dashboard}
spec:
  topology: ../../examples/three-regions/topology.yaml
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 1, latency: 5ms, capacity: {callsPerSecond: 100, declaredIn: [all]}}
    - {name: cart.shop, port: 8080, backendsPerZone: 1, latency: 5ms}
  clients:
    - {service: checkout.shop, rate: 40, timeout: 5s}
    - {service: cart.shop, rate: 10, timeout: 5s}
  policies:
    # Only the steps may move traffic. The browser competes for the processors, which would look like slow backends.
    - targetRefs: [{group: "", kind: Service, name: cart}, {group: "", kind: Service, name: checkout}]
      pathHealth: "Off"
      capacityEstimate: "Off"
  steps:
    - {name: errors, at: 11s, errors: {scope: {region: us-east}, service: cart.shop, percent: 50}}
    - {name: heal, at: 13s, heal: {step: errors}}
    - {name: backends, at: 14s, kill: {scope: {region: us-east}, what: [backends]}}
    - {name: control-planes, at: 34s, kill: {scope: {region: us-east}, what: [controlPlane]}}
    - {name: restart, at: 48s, restart: {scope: {region: us-east}}}
  duration: 10m
  expect:
    - {name: in-zone, from: 2s, until: 14s, inZoneSharePercent: {min: 99}}
