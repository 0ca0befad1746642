# WhatIf: no cluster has the port that a client still dials. Its calls counted as served by the other port.
seed: 350071
clusters:
  - {"region":0,"replicas":1,"voter":true,"network":0,"one_zone":true}
  - {"region":1,"replicas":1,"voter":false,"network":1}
steps:
  - {"wait":0,"event":{"Scale":{"service":"feed.shop","cluster":0,"pods":1}}}
  - {"wait":0,"event":{"Call":{"client":0,"call":{"cluster":1,"zone":0,"service":"feed.shop","name":"Clusterset","port":0},"rate":100}}}
  - {"wait":0,"event":{"Call":{"client":1,"call":{"cluster":1,"zone":0,"service":"feed.shop","name":"Clusterset","port":1},"rate":200}}}
  - {"wait":0,"event":"Settle"}
  - {"wait":5,"event":{"Port":{"service":"feed.shop","cluster":0,"target":null}}}
  - {"wait":1,"event":{"Rehearse":{"scope":{"Zone":[1,1]},"lose":false}}}
