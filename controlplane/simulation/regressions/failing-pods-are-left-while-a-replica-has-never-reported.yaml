# The cluster advertises no features then, but does not run 0.1.0.
seed: 40195
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":2,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":3,"zone":0,"service":"feed.shop","name":"Clusterset","port":0},"rate":100}}}
  - {"wait":0,"event":{"Pods":{"service":"feed.shop","scope":{"Region":1},"state":"Unready"}}}
  - {"wait":5,"event":{"Restart":{"cluster":3,"replica":0,"how":"Wiped","seconds":30}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":2,"event":{"Restart":{"cluster":3,"replica":1,"how":"Graceful","seconds":86400}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Pods":{"service":"feed.shop","scope":{"Zone":[1,1]},"state":"Failing"}}}
  - {"wait":5,"event":"Settle"}
