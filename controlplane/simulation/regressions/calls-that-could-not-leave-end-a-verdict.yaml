# Home: calls to an unmatched name stayed in their zone during an outage. The tests of recovering paths then moved some of them.
seed: 320670
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"hand_written":true}
  - {"region":1,"replicas":1,"voter":false,"network":1,"hand_written":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Short","port":0},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":200}}}
  - {"wait":5,"event":{"Pods":{"service":"cart.shop","scope":{"Cluster":0},"state":"Refusing"}}}
  - {"wait":12,"event":"Heal"}
  - {"wait":55,"event":"Settle"}
