# After a loss, one port has no endpoints. Its calls no longer count against the capacity of the other.
seed: 354115
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"hand_written":true}
  - {"region":1,"replicas":1,"voter":true,"network":1}
  - {"region":0,"replicas":1,"voter":true,"network":0,"hand_written":true}
  - {"region":1,"replicas":1,"voter":false,"network":1,"hand_written":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":3,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":2,"zone":1,"service":"cart.shop","name":"Namespaced","port":1,"delta":true,"streams":3},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Namespaced","port":0,"delta":true,"deadline":300,"streams":3},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":1,"target":{"Port":["cart.shop",0]},"policy":{"allowed_regions":[0,1],"capacity":30,"quick_failback":true}}}}
  - {"wait":2,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Namespaced","port":1,"deadline":300},"rate":200}}}
  - {"wait":1,"event":{"Rehearse":{"scope":{"Region":1},"lose":true}}}
