seed: 400067
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":1}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":5,"event":{"Envoys":{"scope":{"Cluster":1},"state":"Stopped"}}}
  - {"wait":3,"event":{"Restart":{"cluster":1,"replica":0,"how":"Wiped","seconds":1}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":"Heal"}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Region":0},"state":"Unready"}}}
  - {"wait":0,"event":"Settle"}
