# The canary of a `cluster.local` name has the policy of the dialed port.
seed: 354562
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":2,"zone":1,"service":"cart.shop","name":"ClusterLocal","port":1},"rate":200}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":2,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":10,"primary":true}}}}
  - {"wait":2,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"guards":true}}}}
  - {"wait":1,"event":{"Policy":{"at":2,"target":{"Port":["cart.shop",1]},"policy":{"allowed_regions":[2,1],"quick_failback":true}}}}
  - {"wait":5,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"preference":"Region","quick_failback":true}}}}
  - {"wait":1,"event":"Heal"}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Zone":[0,0]},"lose":true}}}
