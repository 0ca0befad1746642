# CallsSucceed: starting pods leave every tier short, and a canary stays out of the failing zone while that is tested.
seed: 359918
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Latency":{"milliseconds":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Namespaced","port":0,"deadline":300},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Clusterset","port":0,"deadline":300},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Clusterset","port":0},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":3,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Clusterset","port":1,"delta":true},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":40,"primary":false}}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Zone":[1,1]},"state":"Failing"}}}
  - {"wait":25,"event":{"Surge":{"service":"cart.shop","cluster":1,"pods":6}}}
  - {"wait":10,"event":"Settle"}
  - {"wait":0,"event":"Settle"}
  - {"wait":5,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":10,"primary":true}}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":5,"event":{"Pods":{"service":null,"scope":{"Region":1},"state":"Unready"}}}
