seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true}
  - {"region":1,"replicas":1,"voter":false}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Port":{"service":"cart.shop","cluster":0,"target":null}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"ClusterLocal","port":0},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Clusterset","port":1},"rate":100}}}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Zone":[0,0]},"lose":true}}}
