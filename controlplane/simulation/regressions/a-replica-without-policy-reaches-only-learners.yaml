# CallsSucceed: a replica has lost its policy while the only voter is down. It must get it from a learner to serve other clusters.
seed: 352981
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":1}
  - {"region":2,"replicas":1,"voter":false,"network":2}
  - {"region":0,"replicas":1,"voter":false,"network":3}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":1,"pods":3}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":3,"zone":1,"service":"feed.shop","name":"Clusterset","port":0,"delta":true},"rate":100}}}
  - {"wait":12,"event":{"Pods":{"service":null,"scope":{"Cluster":3},"state":"Unready"}}}
  - {"wait":0,"event":{"Restart":{"cluster":3,"replica":0,"how":"Damaged","seconds":90}}}
  - {"wait":1,"event":"Settle"}
  - {"wait":2,"event":{"Envoys":{"scope":{"Zone":[0,0]},"state":"Running"}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":false,"guards":true}}}}
  - {"wait":2,"event":{"Policy":{"at":1,"target":{"Port":["feed.shop",0]},"policy":{"capacity":100,"quick_failback":false}}}}
  - {"wait":1,"event":"Settle"}
  - {"wait":0,"event":{"Restart":{"cluster":0,"replica":0,"how":"Kill","seconds":86400}}}
  - {"wait":1,"event":"Settle"}
  - {"wait":5,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":false,"guards":true}}}}
  - {"wait":12,"event":{"Partition":{"from":2,"to":1,"one_way":false,"pods":true}}}
  - {"wait":1,"event":"Settle"}
  - {"wait":2,"event":{"Pods":{"service":null,"scope":{"Cluster":0},"state":"Unready"}}}
  - {"wait":0,"event":"Settle"}
