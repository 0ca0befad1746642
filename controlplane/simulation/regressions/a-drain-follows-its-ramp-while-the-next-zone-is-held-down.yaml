# Ramp: the zone that takes a drain's calls has just recovered. Its hold-down must not delay the drain.
seed: 340000
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Zone":[0,1]},"state":"Unready"}}}
  - {"wait":5,"event":"Heal"}
  - {"wait":2,"event":{"Ramp":{"scope":{"Zone":[0,0]},"seconds":20,"restart":null}}}
