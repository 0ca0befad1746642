# A namespace's restriction keeps a canary's calls from the region that its service may use. They must go to an allowed one.
seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":0,"one_zone":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":40,"primary":false}}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Service":"cart.shop"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"allowed_regions":[1]}}}}
  - {"wait":30,"event":"Settle"}
