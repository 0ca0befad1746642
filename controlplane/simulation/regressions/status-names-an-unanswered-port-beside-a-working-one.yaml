# A replica that is cut off cannot answer for a new port, while calls to another port succeed.
seed: 100257
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":2,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
  - {"region":3,"replicas":1,"voter":false,"network":0,"one_zone":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Ingress","port":0},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":3,"zone":0,"service":"cart.shop","name":"Short","port":0,"delta":true},"rate":50}}}
  - {"wait":12,"event":{"Isolate":{"cluster":1,"replica":0}}}
  - {"wait":5,"event":{"Call":{"client":3,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Short","port":1,"delta":true},"rate":50}}}
  - {"wait":0,"event":"Settle"}
