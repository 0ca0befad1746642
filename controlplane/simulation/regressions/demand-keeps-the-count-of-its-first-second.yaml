# WhatIf: calls resume after an outage, and their first count is 13% above their average.
seed: 362671
clusters:
  - {"region":0,"replicas":3,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
steps:
  - {"wait":0,"event":{"Latency":{"milliseconds":2}}}
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":1,"zone":0,"service":"pay.bank","name":"Pod","port":0,"delta":true,"streams":3},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":1,"service":"pay.bank","name":"Clusterset","port":1,"streams":3},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":1,"service":"pay.bank","name":"ClusterLocal","port":0,"delta":true},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":3,"call":{"cluster":1,"zone":0,"service":"pay.bank","name":"ClusterLocal","port":1,"delta":true,"deadline":300},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"bank"},"policy":{"quick_failback":true}}}}
  - {"wait":0,"event":{"Route":{"service":"pay.bank","route":{"canary_percent":40,"primary":false}}}}
  - {"wait":0,"event":{"Drain":{"at":2,"drain":{"scope":{"Cluster":1},"service":null,"percent":50,"local":false,"seconds":90}}}}
  - {"wait":10,"event":"Heal"}
  - {"wait":1,"event":{"Drains":[[0,{"scope":{"Region":1},"service":"cart.shop","percent":100,"local":true,"seconds":null}],[2,{"scope":{"Region":1},"service":"pay.bank","percent":50,"local":true,"seconds":null}]]}}
  - {"wait":0,"event":"Settle"}
  - {"wait":1,"event":"Heal"}
  - {"wait":5,"event":{"Rehearse":{"scope":{"Cluster":2},"lose":false}}}
  - {"wait":1,"event":"Heal"}
  - {"wait":2,"event":{"Rehearse":{"scope":{"Region":1},"lose":true}}}
  - {"wait":12,"event":{"Drain":{"at":1,"drain":{"scope":{"Region":1},"service":null,"percent":100,"local":false,"seconds":null}}}}
  - {"wait":0,"event":"Heal"}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Zone":[0,1]},"lose":false}}}
