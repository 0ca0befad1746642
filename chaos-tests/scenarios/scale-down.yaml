# Halves the backends of a service that calls another service. Load stays even across the backends of both.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: scale-down}
spec:
  topology: ../../examples/three-regions/topology.yaml
  select:
    home: {cluster: first}
  services:
    - {name: cart.shop, port: 8080, backendsPerZone: 6, latency: 2ms, within: $home, calls: stock.shop}
    - {name: stock.shop, port: 8080, backendsPerZone: 4, latency: 2ms, within: $home}
  clients:
    - {service: cart.shop, within: $home, perZone: 2, rate: 100, timeout: 1s}
  steps:
    - {name: halve, at: 8s, scale: {service: cart.shop, percent: 50}}
  duration: 32s
  expect:
    - {name: cart, after: halve, maxOverMean: {service: cart.shop, max: 1.15, within: 10s}}
    - {name: stock, after: halve, maxOverMean: {service: stock.shop, max: 1.15, within: 10s}}
    - {name: failed, failed: {max: 0}}
