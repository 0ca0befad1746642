# A restriction removes all endpoints a second before the control plane stops. The oracle must have seen it too.
seed: 321185
clusters:
  - {"region":0,"replicas":3,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0,"one_zone":true}
steps:
  - {"wait":0,"event":{"Latency":{"milliseconds":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":2,"zone":0,"service":"cart.shop","name":"Namespaced","port":1},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":2,"zone":1,"service":"cart.shop","name":"Ingress","port":0},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Clusterset","port":0,"streams":3},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":2,"target":{"Port":["cart.shop",0]},"policy":{"stay_within":"Region","preference":"Region","quick_failback":false}}}}
  - {"wait":0,"event":{"Restart":{"cluster":2,"replica":0,"how":"Graceful","seconds":30}}}
  - {"wait":5,"event":"Settle"}
