# WhatIf: a port is removed while the control plane is down. After the restart, the prediction still has demand for it.
seed: 369228
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0,"one_zone":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":1},"rate":200}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":10,"primary":true}}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Restart":{"cluster":0,"replica":0,"how":"Kill","seconds":60}}}
  - {"wait":0,"event":{"Port":{"service":"cart.shop","cluster":1,"target":null}}}
  - {"wait":0,"event":{"Port":{"service":"cart.shop","cluster":0,"target":null}}}
  - {"wait":5,"event":"Heal"}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Cluster":1},"lose":true}}}
