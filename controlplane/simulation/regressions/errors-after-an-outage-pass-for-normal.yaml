# A region returns from an outage with errors in every zone. They must not pass for normal before another region is tried.
seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0,"one_zone":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"enforce":true}}}}
  - {"wait":5,"event":{"Pods":{"service":null,"scope":{"Region":0},"state":"Unready"}}}
  - {"wait":5,"event":{"Pods":{"service":null,"scope":{"Region":0},"state":"Flaky"}}}
  - {"wait":96,"event":"Settle"}
