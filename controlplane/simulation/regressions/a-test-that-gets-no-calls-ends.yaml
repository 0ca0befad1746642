# Settles: an unmatched name's plan lacked the share of a test, so the test never ended, and its calls stayed in a drained zone.
seed: 352376
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":1,"hand_written":true}
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Short","port":0,"streams":3},"rate":200}}}
  - {"wait":10,"event":"Settle"}
  - {"wait":1,"event":{"Drain":{"at":0,"drain":{"scope":{"Zone":[0,0]},"service":"cart.shop","percent":100,"local":false,"seconds":null}}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Zone":[0,1]},"state":"Refusing"}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":"Heal"}
  - {"wait":0,"event":{"Renew":{"cluster":0}}}
