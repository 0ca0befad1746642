# A service whose pods refuse connections stops being exported. The replica that serves its client has no probes.
seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":3,"voter":false,"network":0,"one_zone":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Refusing"}}}
  - {"wait":5,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":25,"event":{"Export":{"namespace":"shop","cluster":0,"exported":false}}}
  - {"wait":45,"event":"Settle"}
