# The stable backend's plan also uses another cluster, and the canary's own does not.
seed: 330366
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Namespaced","port":0},"rate":50}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":80,"primary":false}}}}
  - {"wait":0,"event":{"Ramp":{"scope":{"Zone":[0,1]},"seconds":120,"restart":null}}}
