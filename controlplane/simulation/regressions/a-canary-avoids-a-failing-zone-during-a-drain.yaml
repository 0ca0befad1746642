seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true}
  - {"region":1,"replicas":1,"voter":false}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":20,"primary":true}}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Zone":[0,0]},"state":"Failing"}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Drain":{"at":0,"drain":{"scope":{"Region":0},"service":"cart.shop","percent":100,"local":false,"seconds":null,"over":60}}}}
  - {"wait":30,"event":"Settle"}
