# The default only observes that.
seed: 9
clusters:
  - {"region":0,"replicas":1,"voter":true}
  - {"region":1,"replicas":1,"voter":false}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":3,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"enforce":true}}}}
  - {"wait":20,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Failing"}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":30,"event":"Settle"}
