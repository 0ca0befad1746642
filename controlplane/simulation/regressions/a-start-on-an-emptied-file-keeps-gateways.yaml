seed: 80479
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":2,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":3,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Ingress","port":0},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":1,"event":{"Source":{"cluster":1,"fault":"Empty"}}}
  - {"wait":1,"event":{"Restart":{"cluster":1,"replica":0,"how":"Kill","seconds":2}}}
  - {"wait":0,"event":{"Restart":{"cluster":1,"replica":1,"how":"Kill","seconds":2}}}
  - {"wait":30,"event":"Settle"}
