# The only callers dial a name that a gateway in their region does not route, so their trial goes to a failover target instead.
seed: 355196
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"hand_written":true}
  - {"region":1,"replicas":1,"voter":true,"network":1,"hand_written":true}
  - {"region":2,"replicas":1,"voter":true,"network":0,"hand_written":true}
  - {"region":0,"replicas":1,"voter":false,"network":1,"hand_written":true,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":0,"hand_written":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":2,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":4,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":4,"zone":1,"service":"feed.shop","name":"Short","port":0},"rate":100}}}
  - {"wait":0,"event":{"Edit":{"List":{"scope":{"Zone":[1,1]},"listed":false}}}}
  - {"wait":1,"event":{"Pods":{"service":null,"scope":{"Region":1},"state":"Failing"}}}
  - {"wait":0,"event":{"Topology":{"cluster":4,"version":0}}}
  - {"wait":0,"event":"Settle"}
