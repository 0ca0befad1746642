# CallsSucceed: a restore keeps calls in their cluster for half a second, where two zones fail. So both are tested at once, with 3% each, for over 2 s.
seed: 362027
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":0}
  - {"region":2,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Latency":{"milliseconds":20}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Namespaced","port":0},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":3,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Ingress","port":1,"deadline":300,"streams":3},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":25,"event":{"Surge":{"service":"cart.shop","cluster":1,"pods":6}}}
  - {"wait":10,"event":"Settle"}
  - {"wait":2,"event":{"Pods":{"service":"cart.shop","scope":{"Cluster":1},"state":"Slow"}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":5,"event":{"Backup":{"at":1}}}
  - {"wait":0,"event":{"Policy":{"at":2,"target":{"Port":["cart.shop",0]},"policy":{"allowed_regions":[2,0],"warmup":4,"quick_failback":false}}}}
  - {"wait":12,"event":{"Restore":{"at":2}}}
  - {"wait":0,"event":"Settle"}
