# CallsSucceed: a client has no connection for 20 s, though another cluster works. The cause is unknown.
seed: 30109
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":3,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Clusterset","port":1},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":1,"service":"cart.shop","name":"Clusterset","port":1},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Clusterset","port":0},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":3,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Clusterset","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":0,"primary":true}}}}
  - {"wait":1,"event":"Heal"}
  - {"wait":12,"event":{"Rehearse":{"scope":{"Cluster":1},"lose":true}}}
  - {"wait":12,"event":{"Restart":{"cluster":0,"replica":0,"how":"Wiped","seconds":86400}}}
  - {"wait":12,"event":{"Restart":{"cluster":1,"replica":2,"how":"Graceful","seconds":86400}}}
  - {"wait":1,"event":"Heal"}
  - {"wait":1,"event":{"Rehearse":{"scope":{"Zone":[1,1]},"lose":true}}}
  - {"wait":0,"event":"Heal"}
  - {"wait":1,"event":{"Rehearse":{"scope":{"Zone":[0,1]},"lose":false}}}
  - {"wait":1,"event":"Heal"}
  - {"wait":1,"event":{"Rehearse":{"scope":{"Cluster":0},"lose":true}}}
  - {"wait":5,"event":{"Restart":{"cluster":1,"replica":1,"how":"Damaged","seconds":1}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":"Heal"}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Renew":{"cluster":0}}}
