seed: 20150
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":3,"call":{"cluster":0,"zone":0,"service":"feed.shop","name":"Namespaced","port":1},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Route":{"service":"feed.shop","route":{"canary_percent":20,"primary":true}}}}
  - {"wait":5,"event":{"Restart":{"cluster":0,"replica":0,"how":"Wiped","seconds":1}}}
  - {"wait":0,"event":"Settle"}
