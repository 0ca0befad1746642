seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true}
steps:
  - {"wait":10,"event":{"FillDisk":{"cluster":0,"replica":0}}}
  - {"wait":0,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{}}}}
  - {"wait":5,"event":"Heal"}
  - {"wait":21,"event":{"Policy":{"at":0,"target":{"Namespace":"shop"},"policy":{}}}}
