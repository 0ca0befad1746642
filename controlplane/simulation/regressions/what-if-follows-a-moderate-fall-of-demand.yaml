# A route rejects 40% of the calls to one name, just before a prediction.
seed: 353031
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Pod","port":0,"deadline":300},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Namespaced","port":0,"deadline":300},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":40,"primary":false}}}}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Region":0},"lose":false}}}
