# CallsSucceed: a cluster's pods refuse connections a second after a new route. The primary's calls fail over, and the canary's fail.
seed: 300761
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":2,"voter":true,"network":0}
steps:
  - {"wait":0,"event":{"Latency":{"milliseconds":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0,"delta":true,"deadline":300},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":2,"zone":1,"service":"cart.shop","name":"Pod","port":0},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Clusterset","port":0},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":3,"call":{"cluster":2,"zone":0,"service":"cart.shop","name":"ClusterLocal","port":0,"streams":3},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":0}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":1,"pods":0}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":2,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":20,"primary":true}}}}
  - {"wait":1,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Refusing"}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":2,"event":{"Pods":{"service":"cart-canary.shop","scope":{"Zone":[0,0]},"state":"Healthy"}}}
  - {"wait":1,"event":{"Restart":{"cluster":0,"replica":0,"how":"Wiped","seconds":40}}}
  - {"wait":2,"event":{"Restart":{"cluster":1,"replica":0,"how":"Wiped","seconds":40}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":1,"event":{"Recover":{"at":2}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Drain":{"at":2,"drain":{"scope":{"Zone":[0,0]},"service":null,"percent":50,"local":true,"seconds":null}}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":"Heal"}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Renew":{"cluster":2}}}
