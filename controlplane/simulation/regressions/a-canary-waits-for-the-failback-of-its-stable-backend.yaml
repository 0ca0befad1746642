# CallsSucceed: a zone's stable pods turn ready while all its pods fail. They are held down, so no verdict moves the canary.
seed: 360269
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0}
  - {"region":1,"replicas":1,"voter":false,"network":0}
steps:
  - {"wait":0,"event":{"Scale":{"service":"pay.bank","cluster":0,"pods":3}}}
  - {"wait":0,"event":{"Scale":{"service":"pay-canary.bank","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Route":{"service":"pay.bank","route":{"canary_percent":20,"primary":false}}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":0,"zone":1,"service":"pay.bank","name":"Namespaced","port":0},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":0,"event":{"Pods":{"service":"pay.bank","scope":{"Zone":[0,1]},"state":"Unready"}}}
  - {"wait":10,"event":{"Pods":{"service":null,"scope":{"Zone":[0,1]},"state":"Failing"}}}
  - {"wait":60,"event":"Heal"}
