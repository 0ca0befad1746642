# The standby has refused every probe so far. It recovers, takes the calls, and refuses again before its next probe.
seed: 100540
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Pods":{"service":"pay.bank","scope":{"Cluster":1},"state":"Refusing"}}}
  - {"wait":5,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":1,"service":"pay.bank","name":"Short","port":0},"rate":50}}}
  - {"wait":5,"event":{"Pods":{"service":"pay.bank","scope":{"Cluster":1},"state":"Healthy"}}}
  - {"wait":0,"event":{"Pods":{"service":"pay.bank","scope":{"Cluster":0},"state":"Unready"}}}
  - {"wait":10,"event":{"Pods":{"service":"pay.bank","scope":{"Cluster":1},"state":"Refusing"}}}
  - {"wait":35,"event":"Settle"}
