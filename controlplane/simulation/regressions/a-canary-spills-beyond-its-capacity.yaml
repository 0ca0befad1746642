# Home: a canary beyond its namespace's capacity spills to the next zone, while the stable backend's calls stay.
seed: 355506
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":200}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":50,"primary":false}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Service":"cart.shop"},"policy":{"capacity":1000}}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"capacity":100}}}}
  - {"wait":0,"event":"Settle"}
