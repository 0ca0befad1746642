# Explain: a stale source keeps a service's deleted route, which an ingress does not follow.
seed: 352309
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":2,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":1,"service":"feed.shop","name":"Ingress","port":1,"delta":true},"rate":200}}}
  - {"wait":2,"event":{"Route":{"service":"feed.shop","route":{"canary_percent":20,"primary":false}}}}
  - {"wait":5,"event":"Settle"}
  - {"wait":0,"event":{"Source":{"cluster":0,"fault":"Stale"}}}
  - {"wait":1,"event":{"Route":{"service":"feed.shop","route":null}}}
  - {"wait":0,"event":"Settle"}
