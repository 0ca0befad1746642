# The gateway of c0 forwards the calls to cart-primary, which the drain does not name.
seed: 500059
clusters:
  - {region: 0, replicas: 1, voter: true, network: 0}
  - {region: 1, replicas: 1, voter: false, network: 1}
steps:
  - {wait: 0, event: {Scale: {service: cart.shop, cluster: 0, pods: 1}}}
  - {wait: 0, event: {Scale: {service: cart.shop, cluster: 1, pods: 0}}}
  - {wait: 0, event: {Route: {service: cart.shop, route: {canary_percent: 0, primary: true}}}}
  - {wait: 0, event: {Call: {client: 0, call: {cluster: 1, zone: 0, service: cart.shop, name: Namespaced, port: 0}, rate: 200}}}
  - {wait: 0, event: Settle}
  - {wait: 0, event: {Drain: {at: 0, drain: {scope: {Zone: [0, 0]}, service: cart.shop, percent: 100, local: false}}}}
  - {wait: 25, event: Settle}
