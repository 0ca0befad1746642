# Pods refuse connections just as a suspension discards what path health knows of their calls.
seed: 100398
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":2,"zone":0,"service":"pay.bank","name":"Clusterset","port":1},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"bank"},"policy":{"quick_failback":true}}}}
  - {"wait":1,"event":"Heal"}
  - {"wait":1,"event":"Settle"}
  - {"wait":5,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":2,"target":{"Namespace":"bank"},"policy":{"preference":"Region","warmup":10,"quick_failback":true}}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":1,"event":{"Call":{"client":2,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"ClusterLocal","port":0,"delta":true},"rate":200}}}
  - {"wait":12,"event":{"Pods":{"service":null,"scope":{"Region":0},"state":"Refusing"}}}
  - {"wait":0,"event":{"Suspend":{"at":0,"seconds":120}}}
  - {"wait":0,"event":"Settle"}
