# WhatIf: a route takes 40% of 50 calls a second from a service. Its published demand is still 44 after 17 s, instead of 30.
seed: 362222
clusters:
  - {"region":0,"replicas":3,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":0,"one_zone":true}
steps:
  - {"wait":0,"event":{"Latency":{"milliseconds":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Short","port":0,"delta":true},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":40,"primary":false}}}}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Region":1},"lose":true}}}
