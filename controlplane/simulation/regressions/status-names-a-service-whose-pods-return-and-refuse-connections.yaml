seed: 400080
clusters:
  - {"region":0,"replicas":1,"voter":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":5,"event":{"Pods":{"service":null,"scope":{"Region":0},"state":"Unready"}}}
  - {"wait":26,"event":{"Pods":{"service":null,"scope":{"Zone":[0,1]},"state":"Refusing"}}}
  - {"wait":0,"event":"Settle"}
