# Probes of a slow zone have backed off when its pods begin to refuse connections. The outage must be named in time.
seed: 300676
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":1},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":20,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Slow"}}}
  - {"wait":34,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Refusing"}}}
  - {"wait":0,"event":"Settle"}
