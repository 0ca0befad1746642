# Outages: the local pods return and refuse connections. Only a short name cannot use the hand-written gateway of another cluster.
seed: 363715
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"hand_written":true}
  - {"region":1,"replicas":1,"voter":true,"network":1,"hand_written":true}
  - {"region":0,"replicas":1,"voter":true,"network":2,"hand_written":true,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":3,"hand_written":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"feed.shop","name":"Short","port":0,"deadline":300},"rate":200}}}
  - {"wait":12,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Unready"}}}
  - {"wait":1,"event":{"Pods":{"service":null,"scope":{"Region":0},"state":"Refusing"}}}
  - {"wait":5,"event":"Settle"}
