# Explain: a stale source never delivers a new Gateway, so its ingress is served nothing, although explain shows the service's plan.
seed: 300812
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0,"one_zone":true}
  - {"region":0,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Latency":{"milliseconds":20}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":2,"zone":1,"service":"cart.shop","name":"Namespaced","port":0},"rate":50}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0,"deadline":300,"streams":3},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":0,"zone":1,"service":"cart.shop","name":"Clusterset","port":1},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":3,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":1,"delta":true},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Policy":{"at":2,"target":{"Port":["cart.shop",1]},"policy":{"stay_within":"Region","quick_failback":false}}}}
  - {"wait":25,"event":{"Rollout":{"service":"cart.shop","cluster":0}}}
  - {"wait":10,"event":"Settle"}
  - {"wait":5,"event":{"Pods":{"service":null,"scope":{"Zone":[0,0]},"state":"Slow"}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":2,"event":{"Export":{"namespace":"shop","cluster":0,"exported":false}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":1,"event":{"Source":{"cluster":0,"fault":"Stale"}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":5,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Slow"}}}
  - {"wait":2,"event":{"Topology":{"cluster":0,"version":1}}}
  - {"wait":0,"event":{"Topology":{"cluster":1,"version":1}}}
  - {"wait":0,"event":{"Drains":[[2,{"scope":{"Zone":[0,0]},"service":null,"percent":50,"local":false,"seconds":null}],[2,{"scope":{"Cluster":0},"service":null,"percent":100,"local":false,"seconds":15}]]}}
  - {"wait":1,"event":{"Source":{"cluster":2,"fault":"Stale"}}}
  - {"wait":2,"event":{"Call":{"client":4,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Ingress","port":0},"rate":100}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":12,"event":{"Export":{"namespace":"shop","cluster":0,"exported":true}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":"Heal"}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Renew":{"cluster":0}}}
