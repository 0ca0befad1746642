# Home: both zones of a cluster were being tested when they healed. The home zone had nearly all calls, and lost some to the other's ramp.
seed: 351071
clusters:
  - {"region":0,"replicas":2,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Clusterset","port":1,"streams":3},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Ingress","port":0},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":1,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Clusterset","port":1,"streams":3},"rate":100}}}
  - {"wait":1,"event":"Heal"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"allowed_regions":[1,0],"warmup":4,"retries":1,"quick_failback":true}}}}
  - {"wait":2,"event":{"Pods":{"service":"cart.shop","scope":{"Cluster":0},"state":"Failing"}}}
  - {"wait":12,"event":{"Pods":{"service":"cart.shop","scope":{"Cluster":1},"state":"Failing"}}}
  - {"wait":2,"event":{"Restart":{"cluster":1,"replica":0,"how":"Wiped","seconds":3}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":5,"event":{"Restart":{"cluster":0,"replica":0,"how":"Wiped","seconds":3}}}
  - {"wait":12,"event":"Heal"}
  - {"wait":5,"event":"Settle"}
