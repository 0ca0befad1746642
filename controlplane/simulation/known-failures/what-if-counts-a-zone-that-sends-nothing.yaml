# WhatIf: a client leaves while its control plane is down. After the restart, the prediction still has its demand.
seed: 369208
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":2,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"feed.shop","name":"ClusterLocal","port":1,"delta":true,"streams":3},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"feed.shop","name":"Clusterset","port":0},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":1,"event":{"Restart":{"cluster":0,"replica":0,"how":"Graceful","seconds":86400}}}
  - {"wait":12,"event":{"Leave":{"client":1}}}
  - {"wait":2,"event":"Heal"}
  - {"wait":2,"event":{"Rehearse":{"scope":{"Region":2},"lose":false}}}
