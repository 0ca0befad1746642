# Path health must count the zones of a partial drain, also without failover targets.
seed: 20148
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"feed.shop","name":"Short","port":0},"rate":50}}}
  - {"wait":5,"event":{"Drain":{"at":1,"drain":{"scope":{"Cluster":0},"service":null,"percent":50,"local":false,"seconds":40}}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Failing"}}}
  - {"wait":1,"event":{"Topology":{"cluster":0,"version":3}}}
  - {"wait":0,"event":"Settle"}
