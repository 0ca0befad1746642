# The pods had failed a probe before the calls moved there.
seed: 30141
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":1}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":2,"zone":0,"service":"pay.bank","name":"Short","port":0},"rate":50}}}
  - {"wait":2,"event":{"Ramp":{"scope":{"Cluster":0},"seconds":120,"restart":[2,"Kill"]}}}
  - {"wait":10,"event":"Heal"}
  - {"wait":12,"event":{"Topology":{"cluster":0,"version":1}}}
  - {"wait":5,"event":{"Misbehave":{"client":1,"how":"Rejects"}}}
  - {"wait":10,"event":"Heal"}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Region":0},"state":"Refusing"}}}
  - {"wait":12,"event":{"Misbehave":{"client":0,"how":"Stalls"}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Envoys":{"scope":{"Cluster":1},"state":"Silent"}}}
  - {"wait":0,"event":"Settle"}
