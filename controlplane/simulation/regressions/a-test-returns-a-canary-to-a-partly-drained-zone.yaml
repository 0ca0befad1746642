# CallsSucceed: a failing zone is drained by half. The canary stays away while the stable backend tests it.
seed: 366476
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0,"one_zone":true}
  - {"region":0,"replicas":1,"voter":false,"network":0}
  - {"region":1,"replicas":2,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":3,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":3,"zone":1,"service":"feed.shop","name":"Clusterset","port":1},"rate":50}}}
  - {"wait":0,"event":{"Scale":{"service":"feed-canary.shop","cluster":3,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"feed.shop","route":{"canary_percent":20,"primary":false}}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Zone":[1,1]},"state":"Failing"}}}
  - {"wait":12,"event":{"Drain":{"at":3,"drain":{"scope":{"Zone":[1,1]},"service":null,"percent":50,"local":true,"seconds":null,"over":null}}}}
  - {"wait":100,"event":"Heal"}
