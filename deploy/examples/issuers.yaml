# Two CAs for cert-manager, so that permission to create a Certificate elsewhere does not let anyone become a peer.
# Each cluster gets an intermediate CA of its own, so the root's key enters none: see docs/certificates.md. Create these
# first, here for use1. The CA of workloads can also differ between clusters.
#   kubectl create namespace portolan
#   kubectl -n portolan create secret tls portolan-control-planes-ca --cert use1-chain.pem --key use1-ca-key.pem
#   kubectl -n cert-manager create secret tls portolan-workloads-ca --cert workloads-ca.pem --key workloads-ca-key.pem
#   kubectl -n portolan create configmap portolan-workloads-ca --from-file ca.crt=workloads-ca.pem

# For control planes. Only the namespace `portolan` can use it.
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
