# Drained: the caller's topology no longer lists the cluster in which its streams are open.
seed: 359277
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":3,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Clusterset","port":1,"delta":true,"deadline":300,"streams":3},"rate":200}}}
  - {"wait":12,"event":{"Rehearse":{"scope":{"Cluster":1},"lose":true}}}
  - {"wait":0,"event":"Heal"}
  - {"wait":5,"event":{"Ramp":{"scope":{"Zone":[1,1]},"seconds":120,"restart":[1,"Kill"]}}}
  - {"wait":12,"event":{"Edit":{"List":{"scope":{"Cluster":3},"listed":false}}}}
  - {"wait":5,"event":{"Topology":{"cluster":1,"version":0}}}
  - {"wait":0,"event":"Settle"}
