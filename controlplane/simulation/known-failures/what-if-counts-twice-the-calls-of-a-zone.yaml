# WhatIf: a client halves its rate while its control plane is down. After the restart, the prediction has the old rate.
seed: 369371
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Namespaced","port":1},"rate":200}}}
  - {"wait":5,"event":{"Restart":{"cluster":1,"replica":0,"how":"Graceful","seconds":10}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Namespaced","port":1},"rate":100}}}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Cluster":3},"lose":false}}}
