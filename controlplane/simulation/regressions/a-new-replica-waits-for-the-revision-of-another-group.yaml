# Restrictions: a wiped replica has its new Raft group's policy, while learners report a later revision of the old group.
seed: 363862
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":2,"zone":0,"service":"cart.shop","name":"Namespaced","port":0,"delta":true,"deadline":300,"streams":3},"rate":100}}}
  - {"wait":5,"event":{"Policy":{"at":2,"target":{"Service":"cart.shop"},"policy":{"retries":1,"quick_failback":true}}}}
  - {"wait":5,"event":{"Restart":{"cluster":0,"replica":0,"how":"Damaged","seconds":3}}}
  - {"wait":0,"event":{"Restart":{"cluster":2,"replica":0,"how":"Wiped","seconds":10}}}
  - {"wait":12,"event":{"Policy":{"at":2,"target":{"Service":"cart.shop"},"policy":{"stay_within":"Cluster","allowed_regions":[0],"quick_failback":true}}}}
  - {"wait":1,"event":"Settle"}
