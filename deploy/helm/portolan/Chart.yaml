apiVersion: v2
name: portolan
description: The Portolan control plane for one cluster. It federates with the other clusters in the topology and serves local clients over xDS.
type: application
version: 0.1.3
appVersion: 0.1.3
kubeVersion: ">=1.30.0-0" # preStop sleep
