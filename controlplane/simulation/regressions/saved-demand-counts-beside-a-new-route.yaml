# A route changes while the only replica restarts. The saved demand of the old backend must not count beside that of the new one.
seed: 300039
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
  - {"region":3,"replicas":1,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":2,"zone":1,"service":"cart.shop","name":"Short","port":0,"deadline":300,"streams":3},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":0,"primary":true}}}}
  - {"wait":0,"event":{"Restart":{"cluster":2,"replica":0,"how":"Kill","seconds":90}}}
  - {"wait":0,"event":"Heal"}
  - {"wait":5,"event":{"Rehearse":{"scope":{"Region":1},"lose":true}}}
