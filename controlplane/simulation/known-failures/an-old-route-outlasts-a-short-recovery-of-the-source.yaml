# CallsSucceed: a route changes while the source is empty. The source is then valid for a second, between two scans, so the old route stays.
seed: 369038
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
  - {"region":3,"replicas":1,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0,"one_zone":true}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":3,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":4,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":3,"zone":1,"service":"cart.shop","name":"Short","port":0,"streams":3},"rate":200}}}
  - {"wait":1,"event":{"Scale":{"service":"cart-canary.shop","cluster":5,"pods":0}}}
  - {"wait":12,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":40,"primary":false}}}}
  - {"wait":2,"event":{"Source":{"cluster":3,"fault":"Empty"}}}
  - {"wait":1,"event":{"Scale":{"service":"cart-canary.shop","cluster":0,"pods":1}}}
  - {"wait":1,"event":{"Envoys":{"scope":{"Region":0},"state":"Stopped"}}}
  - {"wait":1,"event":{"Scale":{"service":"cart-canary.shop","cluster":1,"pods":0}}}
  - {"wait":1,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":20,"primary":false}}}}
  - {"wait":10,"event":"Heal"}
  - {"wait":1,"event":{"Source":{"cluster":3,"fault":"Stale"}}}
  - {"wait":0,"event":"Settle"}
