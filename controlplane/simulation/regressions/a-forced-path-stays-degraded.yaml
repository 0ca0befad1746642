# A failing zone keeps its calls for lack of another. Once it has healed, its old errors must not keep it degraded.
seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":0,"one_zone":true}
  - {"region":0,"replicas":1,"voter":false,"network":0,"one_zone":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":30,"event":{"Pods":{"service":null,"scope":{"Region":0},"state":"Failing"}}}
  - {"wait":70,"event":{"Export":{"namespace":"shop","cluster":1,"exported":false}}}
  - {"wait":50,"event":"Heal"}
  - {"wait":230,"event":"Settle"}
