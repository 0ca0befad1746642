# A live route gets a filter that Portolan does not support. The last accepted version keeps serving, and `status` names
# the rejected one until it is corrected.
apiVersion: portolan.dev/v1alpha1
kind: Scenario
metadata: {name: route-edit-rejected}
spec:
  topology: topologies/two-zones.yaml
  select:
    zone: {zone: first}
  services:
    - {name: checkout.shop, port: 8080, backendsPerZone: 1, latency: 5ms}
    - {name: checkout-next.shop, port: 8080, backendsPerZone: 1, latency: 5ms}
  routes:
    - {service: checkout.shop, rules: [{backendRefs: [{name: checkout-next, port: 8080}]}]}
  clients:
    - {service: checkout.shop, within: $zone, rate: 105, kinds: [grpcio, envoy]}
  steps:
    - name: edit
      at: 3s
      route:
        service: checkout.shop
        rules:
          - backendRefs: [{name: checkout, port: 8080}]
            filters: [{type: RequestMirror, requestMirror: {backendRef: {name: checkout-next, port: 8080}}}]
    - {name: correct, at: 14s, route: {service: checkout.shop, rules: [{backendRefs: [{name: checkout, port: 8080}]}]}}
  duration: 26s
  expect:
    - {name: keeps-serving, until: 13s, perKind: true, answeredPercent: {by: checkout-next.shop, min: 100}}
    - {name: failed, until: 13s, perKind: true, failed: {max: 0}}
    - {name: reported, from: 5s, until: 14s, problem: {kind: UnsupportedValue, mentions: GRPCRoute shop/checkout}}
    - {name: corrected, from: 16s, perKind: true, answeredPercent: {by: checkout.shop, min: 100}}
    - {name: cleared, from: 16s, noProblems: true}
