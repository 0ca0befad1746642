# Calls begin while another port has no usable endpoint. Their demand must still fall.
seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":0,"pods":2}}}
  - {"wait":0,"event":{"Scale":{"service":"cart.shop","cluster":1,"pods":2}}}
  - {"wait":0,"event":{"Port":{"service":"cart.shop","cluster":0,"target":null}}}
  - {"wait":14,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{"quick_failback":true,"stay_within":"Cluster"}}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":1},"rate":100}}}
  - {"wait":5,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":200}}}
  - {"wait":10,"event":{"Leave":{"client":0}}}
  - {"wait":1,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":0,"service":"cart.shop","name":"Namespaced","port":0},"rate":50}}}
  - {"wait":0,"event":{"Rehearse":{"scope":{"Zone":[0,0]},"lose":true}}}
