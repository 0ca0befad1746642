# CallsSucceed: new streams pass for slow calls, and the trial sends a fifth of the calls to unused zones that fail them all.
seed: 362539
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":2,"zone":1,"service":"feed.shop","name":"Ingress","port":0,"streams":3},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":2,"zone":0,"service":"feed.shop","name":"Ingress","port":0},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":1,"event":{"Call":{"client":2,"call":{"cluster":2,"zone":0,"service":"feed.shop","name":"Ingress","port":0},"rate":100}}}
  - {"wait":12,"event":"Settle"}
  - {"wait":5,"event":{"Pods":{"service":null,"scope":{"Cluster":2},"state":"Failing"}}}
  - {"wait":1,"event":{"Call":{"client":3,"call":{"cluster":2,"zone":0,"service":"feed.shop","name":"Ingress","port":0},"rate":100}}}
  - {"wait":2,"event":"Settle"}
  - {"wait":5,"event":{"Misbehave":{"client":2,"how":"Exaggerates"}}}
  - {"wait":1,"event":"Settle"}
  - {"wait":12,"event":{"Misbehave":{"client":1,"how":"Rejects"}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":12,"event":{"Call":{"client":4,"call":{"cluster":2,"zone":1,"service":"feed.shop","name":"Ingress","port":0,"streams":3},"rate":100}}}
  - {"wait":5,"event":"Settle"}
