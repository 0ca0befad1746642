# CallsSucceed: after a voter's data is lost, two clusters have different policy. The gateway of one follows a restriction that the other's client lacks.
seed: 366066
clusters:
  - {"region":0,"replicas":2,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":1,"one_zone":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":1,"event":{"Restart":{"cluster":0,"replica":0,"how":"Damaged","seconds":1}}}
  - {"wait":12,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Port":["cart.shop",0]},"policy":{"allowed_regions":[1],"capacity":100,"quick_failback":true}}}}
  - {"wait":5,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"guards":true}}}}
