seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true}
  - {"region":1,"replicas":1,"voter":false}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":0}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":50,"primary":false}}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"ClusterLocal","port":0},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Clusterset","port":0},"rate":100}}}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Region":0},"lose":false}}}
