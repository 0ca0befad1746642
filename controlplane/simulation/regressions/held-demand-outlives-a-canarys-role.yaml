# A canary without local pods served from another cluster while the stable backend had no pods. What-if must not assume that it still does.
seed: 310384
clusters:
  - {"region":0,"replicas":1,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":true,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":0}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":20,"primary":true}}}}
  - {"wait":2,"event":{"Pods":{"service":"cart.shop","scope":{"Region":0},"state":"Unready"}}}
  - {"wait":20,"event":"Heal"}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Zone":[0,1]},"lose":false}}}
