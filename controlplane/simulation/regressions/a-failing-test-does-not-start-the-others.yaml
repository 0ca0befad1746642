# CallsSucceed: at 50 calls a second, the test of a failing zone is over 2% of them. That is no reason to test the others at once.
seed: 357132
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":3,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":4,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":5,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":2,"zone":0,"service":"cart.shop","name":"Ingress","port":1,"delta":true,"deadline":300},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":3,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":2,"zone":0,"service":"cart.shop","name":"Ingress","port":1},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Region":1},"state":"Failing"}}}
  - {"wait":25,"event":{"Surge":{"service":"cart.shop","cluster":2,"pods":6}}}
  - {"wait":10,"event":"Settle"}
