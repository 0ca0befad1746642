# CallsSucceed: a zone fails in two clusters on different networks. One tests its part while the gateway of the other does, which fails 5% of the calls for over 2 s.
seed: 367588
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":1}
  - {"region":0,"replicas":3,"voter":true,"network":2}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":2,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":2,"zone":0,"service":"feed.shop","name":"Namespaced","port":1},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"feed.shop","name":"Clusterset","port":1,"delta":true},"rate":50}}}
  - {"wait":1,"event":{"Pods":{"service":null,"scope":{"Zone":[0,0]},"state":"Failing"}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Isolate":{"cluster":2,"replica":1}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":12,"event":"Settle"}
