# CallsSucceed: one of a hand-written gateway's two Envoys is silent. Both are one path, and the model's client ejects neither.
seed: 353333
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"hand_written":true}
  - {"region":1,"replicas":1,"voter":true,"network":1,"hand_written":true}
  - {"region":0,"replicas":1,"voter":true,"network":0,"hand_written":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":1,"zone":0,"service":"feed.shop","name":"Namespaced","port":0,"delta":true},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"enforce":true}}}}
  - {"wait":0,"event":{"Envoys":{"scope":{"Zone":[0,0]},"state":"Silent"}}}
  - {"wait":2,"event":"Settle"}
