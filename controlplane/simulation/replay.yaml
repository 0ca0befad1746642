# Elections, gossip, replicas, disks, files and gateways all take part. Each voter stops in turn, so one of them is the leader.
seed: 1
clusters:
  - {region: 0, replicas: 2, voter: true}
  - {region: 1, replicas: 1, voter: true}
  - {region: 1, replicas: 1, voter: true, network: 1}
steps:
  - {wait: 0, event: {Scale: {service: cart.shop, cluster: 0, pods: 2}}}
  - {wait: 0, event: {Scale: {service: cart.shop, cluster: 2, pods: 2}}}
  - {wait: 0, event: {Call: {client: 0, call: {cluster: 0, zone: 0, service: cart.shop, name: Short, port: 0}, rate: 50}}}
  - {wait: 8, event: {Policy: {at: 1, target: {Namespace: shop}, policy: {quick_failback: true}}}}
  - {wait: 0, event: {Pods: {service: null, scope: {Cluster: 0}, state: Unready}}}
  - {wait: 2, event: {Restart: {cluster: 0, replica: 0, how: PowerCut, seconds: 8}}}
  - {wait: 10, event: {Restart: {cluster: 1, replica: 0, how: PowerCut, seconds: 8}}}
  - {wait: 10, event: {Restart: {cluster: 2, replica: 0, how: PowerCut, seconds: 8}}}
  - {wait: 8, event: Heal}
