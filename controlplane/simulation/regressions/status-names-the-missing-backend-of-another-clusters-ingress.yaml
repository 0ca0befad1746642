# Its Envoys subscribe to no endpoints, and fail the calls themselves.
seed: 40146
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Ingress","port":1},"rate":100}}}
  - {"wait":0,"event":"Settle"}
