# Two CAs for cert-manager, so that permission to create a Certificate elsewhere does not let anyone become a peer.
# Create these in every cluster first:
#   kubectl create namespace portolan
#   kubectl -n portolan create secret tls portolan-control-planes-ca --cert control-planes-ca.pem --key control-planes-ca-key.pem
#   kubectl -n cert-manager create secret tls portolan-workloads-ca --cert workloads-ca.pem --key workloads-ca-key.pem
#   kubectl -n portolan create configmap portolan-workloads-ca --from-file ca.crt=workloads-ca.pem

# For control planes. Only the namespace `portolan` can use it, and its CA is the same in every cluster.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: portolan-control-planes, namespace: portolan}
spec: {ca: {secretName: portolan-control-planes-ca}}
---
# For clients that cannot send a service account token.
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata: {name: portolan-workloads}
spec: {ca: {secretName: portolan-workloads-ca}}
