seed: 200021
clusters:
  - {"region":0,"replicas":3,"voter":true,"network":0,"hand_written":true}
  - {"region":1,"replicas":1,"voter":true,"network":1,"hand_written":true}
  - {"region":2,"replicas":3,"voter":true,"network":0,"hand_written":true}
  - {"region":0,"replicas":3,"voter":false,"network":1,"hand_written":true}
  - {"region":1,"replicas":1,"voter":false,"network":0,"hand_written":true}
  - {"region":2,"replicas":1,"voter":false,"network":1,"hand_written":true}
steps:
  - {"wait":0,"event":{"Latency":{"milliseconds":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":3,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":4,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":5,"zone":1,"service":"cart.shop","name":"Short","port":1},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Clusterset","port":1},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Ingress","port":0,"delta":true,"deadline":300},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":false,"enforce":true}}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":0}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":3,"pods":0}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":4,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":10,"primary":false}}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Cluster":1},"state":"Failing"}}}
  - {"wait":25,"event":{"Surge":{"service":"cart.shop","cluster":5,"pods":6}}}
  - {"wait":10,"event":"Settle"}
