# A zone fails every call in a partly drained region without failover targets. Its neighbor works, but may take no more calls.
seed: 353371
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Clusterset","port":0,"delta":true,"streams":3},"rate":100}}}
  - {"wait":12,"event":{"Drain":{"at":0,"drain":{"scope":{"Region":1},"service":null,"percent":50,"local":false,"seconds":null}}}}
  - {"wait":2,"event":{"Pods":{"service":null,"scope":{"Zone":[1,0]},"state":"Failing"}}}
  - {"wait":2,"event":{"Topology":{"cluster":1,"version":3}}}
  - {"wait":0,"event":"Settle"}
