# The backend of a route refuses connections after a wipe. The outage must have the name that clients dial.
seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":0,"primary":true}}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"ClusterLocal","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Refusing"}}}
  - {"wait":2,"event":{"Restart":{"cluster":0,"replica":0,"how":"Wiped","seconds":3}}}
  - {"wait":40,"event":"Settle"}
