# WhatIf: only an ingress gateway calls a service, and ignores its route. The prediction still estimates calls to that route's canary.
seed: 369434
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":1,"service":"feed.shop","name":"Ingress","port":1},"rate":50}}}
  - {"wait":0,"event":{"Scale":{"service":"feed-canary.shop","cluster":0,"pods":0}}}
  - {"wait":0,"event":{"Scale":{"service":"feed-canary.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"feed.shop","route":{"canary_percent":40,"primary":false}}}}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Cluster":0},"lose":true}}}
