# CallsSucceed: a failback ramps onto a zone that fails every call. Its first 5% are 2.5 calls a second, too few for a verdict within 2 s.
seed: 1
clusters:
  - {"region":0,"replicas":3,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
  - {"region":3,"replicas":2,"voter":false,"network":0,"one_zone":true}
  - {"region":0,"replicas":3,"voter":false,"network":0}
  - {"region":1,"replicas":3,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":1,"pods":1}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":4,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":5,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":2,"zone":1,"service":"cart.shop","name":"Clusterset","port":1,"streams":3},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":4,"zone":1,"service":"feed.shop","name":"Short","port":1,"deadline":300},"rate":50}}}
  - {"wait":25,"event":{"Surge":{"service":"feed.shop","cluster":4,"pods":6}}}
  - {"wait":1,"event":{"Route":{"service":"pay.bank","route":null}}}
  - {"wait":10,"event":"Heal"}
  - {"wait":1,"event":{"Pods":{"service":"feed.shop","scope":{"Zone":[0,0]},"state":"Failing"}}}
  - {"wait":1,"event":{"Pods":{"service":"pay-canary.bank","scope":{"Region":0},"state":"Healthy"}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Region":1},"state":"Failing"}}}
  - {"wait":1,"event":{"Partition":{"from":0,"to":4,"one_way":false,"pods":true}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Cluster":4},"state":"Unready"}}}
  - {"wait":10,"event":"Heal"}
  - {"wait":12,"event":{"Pods":{"service":"feed.shop","scope":{"Zone":[0,1]},"state":"Failing"}}}
  - {"wait":12,"event":{"Policy":{"at":1,"target":{"Service":"pay.bank"},"policy":{"retries":1,"quick_failback":false}}}}
  - {"wait":5,"event":"Settle"}
