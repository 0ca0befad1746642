# The only voter is wiped. It must not wait long for the policy of the group that it has lost.
seed: 300100
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Unready"}}}
  - {"wait":3,"event":{"Restart":{"cluster":0,"replica":0,"how":"Wiped","seconds":1}}}
  - {"wait":0,"event":"Heal"}
  - {"wait":0,"event":"Settle"}
