# CallsSucceed: a delta client NACKed a drain. The calls that it never made counted as failed on working paths.
seed: 353175
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Clusterset","port":0,"delta":true},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Failing"}}}
  - {"wait":15,"event":{"Misbehave":{"client":0,"how":"Rejects"}}}
  - {"wait":5,"event":{"Drain":{"at":0,"drain":{"scope":{"Region":0},"service":null,"percent":50,"local":true,"seconds":null}}}}
  - {"wait":15,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Clusterset","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
