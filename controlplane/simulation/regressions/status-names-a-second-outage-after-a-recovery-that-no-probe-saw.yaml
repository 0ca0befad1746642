seed: 10
clusters:
  - {"region":0,"replicas":1,"voter":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":10,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Refusing"}}}
  - {"wait":10,"event":"Heal"}
  - {"wait":4,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Refusing"}}}
  - {"wait":0,"event":"Settle"}
