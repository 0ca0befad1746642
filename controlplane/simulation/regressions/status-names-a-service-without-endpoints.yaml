seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true}
  - {"region":1,"replicas":1,"voter":true}
  - {"region":2,"replicas":1,"voter":true}
  - {"region":3,"replicas":1,"voter":false}
  - {"region":0,"replicas":1,"voter":false}
steps:
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Namespaced","port":1},"rate":100}}}
  - {"wait":0,"event":"Settle"}
