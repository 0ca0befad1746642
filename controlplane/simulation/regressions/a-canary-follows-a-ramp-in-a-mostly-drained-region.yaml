# Ramp: most of a region is drained, so its last other zone is full. The canary must still use that zone when its own is drained.
seed: 369393
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":true,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Short","port":0,"deadline":300},"rate":100}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":40,"primary":false}}}}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Cluster":2},"lose":false}}}
  - {"wait":5,"event":{"Ramp":{"scope":{"Zone":[0,1]},"seconds":120,"restart":[0,"Kill"]}}}
