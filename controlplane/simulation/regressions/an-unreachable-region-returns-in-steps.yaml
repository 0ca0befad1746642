seed: 200133
clusters:
  - {"region":0,"replicas":1,"voter":true}
  - {"region":1,"replicas":1,"voter":false}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":0,"event":{"Topology":{"cluster":0,"version":3}}}
  - {"wait":0,"event":{"Topology":{"cluster":1,"version":3}}}
  - {"wait":12,"event":{"Pods":{"service":null,"scope":{"Region":0},"state":"Refusing"}}}
  - {"wait":12,"event":"Heal"}
  - {"wait":45,"event":"Settle"}
