# Outages: all calls to a new name begin to fail, and their client then moves to another replica.
seed: 359244
clusters:
  - {"region":0,"replicas":2,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"feed.shop","name":"Namespaced","port":1,"delta":true},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":1,"service":"feed.shop","name":"Ingress","port":0,"delta":true},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":1,"service":"feed.shop","name":"Namespaced","port":0},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Pods":{"service":"feed.shop","scope":{"Cluster":0},"state":"Failing"}}}
  - {"wait":2,"event":{"Pods":{"service":"feed.shop","scope":{"Cluster":1},"state":"Failing"}}}
  - {"wait":5,"event":{"Leave":{"client":0}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"feed.shop","name":"Namespaced","port":1,"delta":true},"rate":100}}}
  - {"wait":0,"event":"Settle"}
