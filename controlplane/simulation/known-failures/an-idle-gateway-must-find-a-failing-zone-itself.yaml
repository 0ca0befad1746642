# CallsSucceed: a drain ends, and calls return to another network. That cluster's gateway has had no calls, so it must first find the failing
# zone that the cluster's own clients have left. That takes over 2 s.
seed: 367588
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":2}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":1,"zone":0,"service":"feed.shop","name":"Namespaced","port":1},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"feed.shop","name":"Clusterset","port":1},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":1,"event":{"Pods":{"service":null,"scope":{"Zone":[0,0]},"state":"Failing"}}}
  - {"wait":0,"event":{"Drain":{"at":1,"drain":{"scope":{"Cluster":0},"service":null,"percent":50,"local":false,"seconds":40}}}}
  - {"wait":50,"event":"Settle"}
