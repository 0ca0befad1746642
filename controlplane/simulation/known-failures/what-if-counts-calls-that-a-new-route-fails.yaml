# WhatIf: just after a restart, a route sends 40% of the calls to a missing canary. The prediction still has the whole demand.
seed: 369517
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"feed.shop","name":"Clusterset","port":0,"delta":true},"rate":50}}}
  - {"wait":5,"event":"Settle"}
  - {"wait":1,"event":{"Restart":{"cluster":0,"replica":0,"how":"Kill","seconds":60}}}
  - {"wait":10,"event":"Heal"}
  - {"wait":0,"event":{"Route":{"service":"feed.shop","route":{"canary_percent":40,"primary":false}}}}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Cluster":0},"lose":true}}}
