# CallsSucceed: under a cluster.local name, both backends of a route test a failing zone at once. That fails 4% of the calls for over 2 s.
seed: 362412
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":2,"voter":true,"network":0,"one_zone":true}
  - {"region":2,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Latency":{"milliseconds":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":3,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":3,"zone":1,"service":"cart.shop","name":"Namespaced","port":1,"streams":3},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Pod","port":0,"delta":true},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":3,"call":{"cluster":3,"zone":0,"service":"cart.shop","name":"ClusterLocal","port":1},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":false,"enforce":true}}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":3,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":20,"primary":true}}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Zone":[0,0]},"state":"Failing"}}}
  - {"wait":12,"event":{"Scale":{"service":"cart-canary.shop","cluster":1,"pods":0}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":12,"event":{"Pods":{"service":null,"scope":{"Cluster":1},"state":"Unready"}}}
