# Settles: a canary follows its primary to other regions, where a drain moves calls. `explain` still calls its own zone `nearest`, with no share.
seed: 368867
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":2,"zone":1,"service":"feed.shop","name":"Clusterset","port":0},"rate":200}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":2,"pods":0}}}
  - {"wait":0,"event":{"Scale":{"service":"feed-canary.shop","cluster":2,"pods":1}}}
  - {"wait":5,"event":{"Route":{"service":"feed.shop","route":{"canary_percent":10,"primary":true}}}}
  - {"wait":2,"event":{"Drain":{"at":2,"drain":{"scope":{"Region":1},"service":null,"percent":50,"local":false,"seconds":null}}}}
  - {"wait":0,"event":{"Renew":{"cluster":2}}}
