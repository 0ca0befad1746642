# WhatIf: a client leaves while its control plane is down. Its saved demand still counts for 20 s after the restart,
# because it cannot be told from a client that has yet to reconnect. `what-if` calls that demand unknown.
seed: 320513
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0,"delta":true,"deadline":300},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Short","port":0},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":2,"event":{"Restart":{"cluster":0,"replica":0,"how":"Kill","seconds":60}}}
  - {"wait":0,"event":{"Leave":{"client":2}}}
  - {"wait":1,"event":"Heal"}
  - {"wait":2,"event":{"Rehearse":{"scope":{"Region":0},"lose":true}}}
