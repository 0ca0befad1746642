# Outages: a restarted replica kept a removed port for its last-resort pods, so it did not name the ingress route that another replica could not resolve.
seed: 359289
clusters:
  - {"region":0,"replicas":2,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Ingress","port":1,"deadline":300},"rate":200}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"feed.shop","name":"Short","port":1},"rate":50}}}
  - {"wait":0,"event":{"Port":{"service":"cart.shop","cluster":0,"target":null}}}
  - {"wait":5,"event":{"Port":{"service":"cart.shop","cluster":1,"target":null}}}
  - {"wait":0,"event":{"Restart":{"cluster":0,"replica":0,"how":"PowerCut","seconds":86400}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":1,"event":{"Pods":{"service":null,"scope":{"Region":1},"state":"Unready"}}}
  - {"wait":5,"event":{"Topology":{"cluster":0,"version":0}}}
  - {"wait":5,"event":{"Topology":{"cluster":1,"version":0}}}
  - {"wait":2,"event":{"Restart":{"cluster":0,"replica":0,"how":"Damaged","seconds":30}}}
  - {"wait":1,"event":{"Restart":{"cluster":0,"replica":0,"how":"Graceful","seconds":10}}}
  - {"wait":5,"event":{"Pods":{"service":"cart-canary.shop","scope":{"Region":0},"state":"Unready"}}}
  - {"wait":2,"event":{"Call":{"client":4,"call":{"cluster":0,"zone":1,"service":"feed.shop","name":"ClusterLocal","port":1},"rate":200}}}
  - {"wait":5,"event":{"Suspend":{"at":0,"seconds":120}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":"Heal"}
  - {"wait":0,"event":"Settle"}
