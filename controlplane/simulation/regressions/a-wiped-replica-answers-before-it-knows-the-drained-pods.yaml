# Ramp: a wiped replica gets the endpoints of the failover region before those of the region that is being drained.
seed: 365106
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":2,"voter":true,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Clusterset","port":1},"rate":100}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Ramp":{"scope":{"Region":0},"seconds":120,"restart":[0,"Wiped"]}}}
