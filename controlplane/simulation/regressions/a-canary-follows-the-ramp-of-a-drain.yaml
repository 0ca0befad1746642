# Its own plan also uses another cluster, and that of the stable backend does not.
seed: 40057
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":true,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":2,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":3,"call":{"cluster":2,"zone":1,"service":"feed.shop","name":"Namespaced","port":0,"delta":true},"rate":50}}}
  - {"wait":0,"event":{"Scale":{"service":"feed-canary.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"feed-canary.shop","cluster":2,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"feed.shop","route":{"canary_percent":40,"primary":false}}}}
  - {"wait":0,"event":{"Ramp":{"scope":{"Zone":[0,1]},"seconds":120,"restart":[2,"PowerCut"]}}}
