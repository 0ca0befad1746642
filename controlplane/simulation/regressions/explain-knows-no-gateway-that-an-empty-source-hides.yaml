# Explain: an empty source never delivers a new Gateway, so its ingress is served nothing, and explain must not show a plan.
seed: 350518
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":1,"event":{"Source":{"cluster":0,"fault":"Empty"}}}
  - {"wait":12,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Ingress","port":0},"rate":50}}}
  - {"wait":0,"event":"Settle"}
