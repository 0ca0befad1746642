seed: 500673
clusters:
  - {region: 0, replicas: 1, voter: true}
  - {region: 1, replicas: 1, voter: false}
steps:
  - {wait: 0, event: {Scale: {service: cart.shop, cluster: 0, pods: 1}}}
  - {wait: 0, event: {Scale: {service: cart.shop, cluster: 1, pods: 1}}}
  - {wait: 0, event: {Export: {namespace: shop, cluster: 0, exported: false}}}
  - {wait: 0, event: {Call: {client: 0, call: {cluster: 0, zone: 0, service: cart.shop, name: Namespaced, port: 0}, rate: 200}}}
  - {wait: 0, event: {Rehearse: {scope: {Region: 0}, lose: true}}}
