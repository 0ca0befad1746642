# Drained: a stream begins in a drained zone while the topology lacks it, so its client reports it without a zone.
seed: 362621
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":2,"voter":true,"network":0}
  - {"region":0,"replicas":2,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":3,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0,"streams":3},"rate":50}}}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Zone":[1,1]},"lose":false}}}
  - {"wait":12,"event":{"Edit":{"List":{"scope":{"Zone":[1,1]},"listed":false}}}}
  - {"wait":5,"event":{"Topology":{"cluster":0,"version":0}}}
  - {"wait":12,"event":{"Pods":{"service":"cart.shop","scope":{"Region":0},"state":"Refusing"}}}
  - {"wait":10,"event":"Heal"}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Zone":[0,1]},"lose":true}}}
