# Outages: an ingress got no routes while its backend's endpoints were in an unreachable cluster, and `status` did not say so.
seed: 352249
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":2,"event":{"Partition":{"from":1,"to":0,"one_way":false,"pods":true}}}
  - {"wait":0,"event":{"Partition":{"from":1,"to":2,"one_way":false,"pods":true}}}
  - {"wait":0,"event":{"Partition":{"from":1,"to":3,"one_way":false,"pods":true}}}
  - {"wait":1,"event":{"Call":{"client":3,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Ingress","port":0},"rate":50}}}
  - {"wait":0,"event":"Settle"}
