# Calls to a short name cannot use a hand-written gateway. Their outage must be named although other names can fail over.
seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"hand_written":true}
  - {"region":1,"replicas":1,"voter":false,"network":1,"hand_written":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Short","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":20,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Refusing"}}}
  - {"wait":40,"event":"Settle"}
