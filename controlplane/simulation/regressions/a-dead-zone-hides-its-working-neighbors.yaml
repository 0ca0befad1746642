# With Enforce, a trial reaches a region with one dead zone. Its other zone must still get the calls.
seed: 300218
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0,"one_zone":true}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"enforce":true}}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Zone":[0,0]},"state":"Failing"}}}
  - {"wait":1,"event":{"Pods":{"service":null,"scope":{"Region":1},"state":"Flaky"}}}
  - {"wait":0,"event":"Settle"}
