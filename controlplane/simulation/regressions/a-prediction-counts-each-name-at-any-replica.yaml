seed: 1
clusters:
  - {"region":0,"replicas":2,"voter":true,"network":0,"hand_written":true}
  - {"region":1,"replicas":1,"voter":false,"network":1,"hand_written":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":10,"primary":false}}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Short","port":0},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Pod","port":1},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Region":0},"lose":false}}}
