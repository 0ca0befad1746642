# Outages: more than ten incidents of one service must not hide a missing name from the other clusters.
seed: 367782
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":3,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"pay.bank","name":"Namespaced","port":0,"delta":true,"streams":3},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":3,"call":{"cluster":0,"zone":1,"service":"feed.shop","name":"ClusterLocal","port":0,"streams":3},"rate":50}}}
  - {"wait":12,"event":{"Pods":{"service":"pay.bank","scope":{"Cluster":0},"state":"Refusing"}}}
  - {"wait":0,"event":{"Pods":{"service":"pay.bank","scope":{"Cluster":1},"state":"Refusing"}}}
  - {"wait":0,"event":{"Pods":{"service":"pay.bank","scope":{"Cluster":2},"state":"Refusing"}}}
  - {"wait":5,"event":{"Pods":{"service":"pay.bank","scope":{"Cluster":3},"state":"Refusing"}}}
  - {"wait":0,"event":{"Route":{"service":"pay.bank","route":{"canary_percent":10,"primary":true}}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Scale":{"service":"pay-canary.bank","cluster":2,"pods":1}}}
  - {"wait":0,"event":"Settle"}
