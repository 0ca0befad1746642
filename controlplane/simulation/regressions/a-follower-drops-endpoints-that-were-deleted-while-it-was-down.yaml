# The publisher has forgotten the list of c1 when the follower returns with it. Clients take the replicas in turn.
seed: 501559
clusters:
  - {region: 0, replicas: 2, voter: true}
  - {region: 1, replicas: 1, voter: false}
steps:
  - {wait: 0, event: {Scale: {service: cart.shop, cluster: 0, pods: 1}}}
  - {wait: 0, event: {Scale: {service: cart.shop, cluster: 1, pods: 1}}}
  - {wait: 10, event: {Call: {client: 0, call: {cluster: 0, zone: 0, service: cart.shop, name: Namespaced, port: 0}, rate: 50}}}
  - {wait: 0, event: {Call: {client: 1, call: {cluster: 0, zone: 0, service: cart.shop, name: Namespaced, port: 0}, rate: 50}}}
  - {wait: 8, event: {Restart: {cluster: 0, replica: 1, how: Kill, seconds: 65}}}
  - {wait: 1, event: {Delete: {service: cart.shop, cluster: 1}}}
  - {wait: 110, event: {Call: {client: 2, call: {cluster: 0, zone: 0, service: cart.shop, name: Namespaced, port: 0}, rate: 50}}}
  - {wait: 0, event: {Call: {client: 3, call: {cluster: 0, zone: 0, service: cart.shop, name: Namespaced, port: 0}, rate: 50}}}
  - {wait: 0, event: Settle}
