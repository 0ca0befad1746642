# Warm-up lowers the capacity of new pods, so a rollout spills calls. They must return.
seed: 321237
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
  - {"region":2,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":0,"service":"feed.shop","name":"Ingress","port":0,"delta":true},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":1,"target":{"Service":"feed.shop"},"policy":{"capacity":1000,"warmup":10,"retries":1,"quick_failback":true}}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":2,"event":{"Rollout":{"service":"feed.shop","cluster":1}}}
  - {"wait":5,"event":"Heal"}
  - {"wait":0,"event":"Settle"}
