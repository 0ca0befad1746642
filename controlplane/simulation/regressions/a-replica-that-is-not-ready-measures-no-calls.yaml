# Drained: a cluster's only replica restarts, and its source lists nothing. Its client does not reconnect, and keeps calling a Pod in the
# drained cluster. The drain must not be reported as complete.
seed: 367533
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0,"one_zone":true}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":2,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":2,"zone":1,"service":"feed.shop","name":"Pod","port":0},"rate":200}}}
  - {"wait":2,"event":{"Rehearse":{"scope":{"Cluster":2},"lose":false}}}
  - {"wait":5,"event":{"Source":{"cluster":2,"fault":"Empty"}}}
  - {"wait":0,"event":{"Restart":{"cluster":2,"replica":0,"how":"Graceful","seconds":1}}}
  - {"wait":2,"event":{"Rehearse":{"scope":{"Zone":[0,1]},"lose":true}}}
