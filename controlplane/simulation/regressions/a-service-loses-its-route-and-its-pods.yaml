# A routed service is deleted. It had no calls under its own name, and must not count as idle.
seed: 310558
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Clusterset","port":0,"streams":3},"rate":50}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Route":{"service":"cart.shop","route":{"canary_percent":20,"primary":true}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Service":"cart.shop"},"policy":{"stay_within":"Region","quick_failback":true}}}}
  - {"wait":25,"event":{"Surge":{"service":"cart.shop","cluster":0,"pods":6}}}
  - {"wait":1,"event":{"Delete":{"service":"cart.shop","cluster":1}}}
  - {"wait":0,"event":{"Delete":{"service":"cart.shop","cluster":0}}}
  - {"wait":0,"event":"Settle"}
