# A Drain is written while the clock is an hour ahead. It must be shown as complete after the clock is corrected.
seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"ClockStep":{"cluster":0,"seconds":3600}}}
  - {"wait":0,"event":{"ClockStep":{"cluster":1,"seconds":3600}}}
  - {"wait":20,"event":{"Drain":{"at":0,"drain":{"scope":{"Cluster":1},"service":null,"percent":50,"local":false,"seconds":null}}}}
  - {"wait":10,"event":"Heal"}
  - {"wait":20,"event":"Settle"}
  - {"wait":0,"event":{"Renew":{"cluster":1}}}
