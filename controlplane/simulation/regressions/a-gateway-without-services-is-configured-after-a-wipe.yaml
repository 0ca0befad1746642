# Its Envoys have no service, so they ask for no endpoints when they reconnect.
seed: 30038
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":1}
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":1}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":3,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"feed.shop","name":"Short","port":0},"rate":50}}}
  - {"wait":12,"event":{"Rehearse":{"scope":{"Cluster":2},"lose":false}}}
  - {"wait":0,"event":{"Renew":{"cluster":0}}}
