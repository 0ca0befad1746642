# Pods begin to refuse connections while their name waits for policy. The outage must be named, and stay so.
seed: 300660
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Cluster":1},"state":"Failing"}}}
  - {"wait":2,"event":{"Restart":{"cluster":0,"replica":0,"how":"Kill","seconds":200}}}
  - {"wait":0,"event":{"Restart":{"cluster":1,"replica":0,"how":"Wiped","seconds":3}}}
  - {"wait":29,"event":{"Pods":{"service":null,"scope":{"Cluster":1},"state":"Refusing"}}}
  - {"wait":45,"event":"Settle"}
