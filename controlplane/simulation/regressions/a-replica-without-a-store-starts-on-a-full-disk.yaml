# It cannot store a new Raft identity, and serves policy from the voters meanwhile.
seed: 1
clusters:
  - {"region":0,"replicas":1,"voter":true}
  - {"region":1,"replicas":1,"voter":false}
steps:
  - {"wait":10,"event":{"FillDisk":{"cluster":1,"replica":0}}}
  - {"wait":0,"event":{"Restart":{"cluster":1,"replica":0,"how":"Damaged","seconds":1}}}
  - {"wait":0,"event":"Settle"}
