# A canary without local pods is unusable from the calling zone, although it would follow a client without a zone out of the cluster.
seed: 354757
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":3,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":4,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":2,"zone":0,"service":"cart.shop","name":"Clusterset","port":0},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":3,"call":{"cluster":2,"zone":0,"service":"cart.shop","name":"Pod","port":1},"rate":200}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":2,"pods":0}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":5,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":40,"primary":true}}}}
  - {"wait":1,"event":{"Rehearse":{"scope":{"Zone":[0,1]},"lose":false}}}
  - {"wait":1,"event":{"Rehearse":{"scope":{"Zone":[0,0]},"lose":false}}}
