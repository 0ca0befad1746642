# Explain: with a capacity, a limit took the whole share of a path, so its shift began and ended in turn.
seed: 365149
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
  - {"region":3,"replicas":1,"voter":false,"network":0,"one_zone":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Ingress","port":1},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Clusterset","port":1,"deadline":300},"rate":100}}}
  - {"wait":2,"event":{"Pods":{"service":null,"scope":{"Zone":[0,0]},"state":"Failing"}}}
  - {"wait":12,"event":{"Policy":{"at":0,"target":{"Service":"cart.shop"},"policy":{"capacity":150,"quick_failback":true,"enforce":true}}}}
  - {"wait":1,"event":{"Call":{"client":2,"call":{"cluster":3,"zone":0,"service":"cart.shop","name":"Clusterset","port":1},"rate":50}}}
  - {"wait":0,"event":"Settle"}
