# One port has no endpoints, while a route moves the other's calls. Only the first port's demand may be held.
seed: 300519
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":1},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":0,"primary":true}}}}
  - {"wait":0,"event":{"Port":{"service":"cart.shop","cluster":0,"target":null}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Port":["cart.shop",1]},"policy":{"quick_failback":true,"stay_within":"Cluster"}}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Region":1},"lose":true}}}
