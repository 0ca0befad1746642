seed: 200291
clusters:
  - {"region":0,"replicas":1,"voter":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"ClusterLocal","port":1},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Pods":{"service":"cart.shop","scope":{"Region":0},"state":"Refusing"}}}
  - {"wait":0,"event":"Settle"}
