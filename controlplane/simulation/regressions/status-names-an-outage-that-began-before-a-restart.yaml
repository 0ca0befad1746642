seed: 200022
clusters:
  - {"region":0,"replicas":1,"voter":true}
  - {"region":1,"replicas":1,"voter":false}
steps:
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":1,"zone":1,"service":"pay.bank","name":"ClusterLocal","port":1},"rate":200}}}
  - {"wait":45,"event":{"Pods":{"service":null,"scope":{"Cluster":1},"state":"Failing"}}}
  - {"wait":12,"event":{"Restart":{"cluster":1,"replica":0,"how":"Kill","seconds":1}}}
  - {"wait":55,"event":"Settle"}
