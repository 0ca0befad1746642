# CallsSucceed: a removed port takes calls from a route's backend to the service itself, whose paths have no verdicts yet.
seed: 300077
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":true,"network":0}
  - {"region":2,"replicas":1,"voter":true,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":2,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":2,"call":{"cluster":1,"zone":1,"service":"pay.bank","name":"Clusterset","port":1,"delta":true},"rate":50}}}
  - {"wait":0,"event":{"Route":{"service":"pay.bank","route":{"canary_percent":0,"primary":true}}}}
  - {"wait":0,"event":{"Pods":{"service":null,"scope":{"Region":2},"state":"Failing"}}}
  - {"wait":2,"event":{"Pods":{"service":null,"scope":{"Cluster":1},"state":"Failing"}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":5,"event":{"Port":{"service":"pay.bank","cluster":1,"target":null}}}
  - {"wait":12,"event":{"Pods":{"service":"pay.bank","scope":{"Cluster":0},"state":"Failing"}}}
  - {"wait":25,"event":"Settle"}
