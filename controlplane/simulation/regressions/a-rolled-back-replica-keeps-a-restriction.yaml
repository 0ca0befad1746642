seed: 200094
clusters:
  - {"region":0,"replicas":1,"voter":true}
  - {"region":1,"replicas":1,"voter":false}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":1,"zone":0,"service":"cart.shop","name":"Short","port":0},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Service":"cart.shop"},"policy":{"allowed_regions":[1]}}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":1,"event":{"Restart":{"cluster":1,"replica":0,"how":"RolledBack","seconds":10}}}
  - {"wait":0,"event":"Settle"}
