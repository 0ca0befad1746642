# The federated calls are drained away, so they leave the local ones their whole zone.
seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true}
  - {"region":1,"replicas":1,"voter":false}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"ClusterLocal","port":0},"rate":200}}}
  - {"wait":3,"event":{"Policy":{"at":0,"target":{"Service":"cart.shop"},"policy":{"capacity":150,"quick_failback":true}}}}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Region":0},"lose":false}}}
