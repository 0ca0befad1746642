# Calls to a cluster-local name spill by capacity. What-if must place them as their own plan does.
seed: 300438
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"ClusterLocal","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"capacity":100}}}}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Cluster":1},"lose":false}}}
