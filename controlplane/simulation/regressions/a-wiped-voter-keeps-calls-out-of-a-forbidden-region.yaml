# Restrictions: the lost policy allowed only another region. Calls keep going there, and fail when its pods do.
seed: 320655
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"allowed_regions":[1]}}}}
  - {"wait":5,"event":{"Restart":{"cluster":0,"replica":0,"how":"Wiped","seconds":1}}}
  - {"wait":30,"event":"Settle"}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Region":1},"state":"Unready"}}}
  - {"wait":25,"event":"Settle"}
