seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true}
  - {"region":1,"replicas":1,"voter":false}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":15,"event":{"Partition":{"from":0,"to":1,"one_way":false,"pods":true}}}
  - {"wait":10,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":30,"event":"Settle"}
