# A new Raft member hears the leader over a link that is too slow to join. It must keep fetching policy.
seed: 300760
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":1}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":2}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":1}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":2}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":1}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":2}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":1}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":2}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":1}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":2}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":1}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":2}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":1}}}}
  - {"wait":0,"event":{"SlowLink":{"between":[1,0],"milliseconds":400}}}
  - {"wait":0,"event":{"Restart":{"cluster":1,"replica":0,"how":"Damaged","seconds":1}}}
  - {"wait":15,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"retries":3}}}}
  - {"wait":0,"event":"Settle"}
