# helm install portolan deploy/helm/portolan --kube-context euw1 -n portolan --create-namespace \
#   -f deploy/examples/euw1.yaml --set-file topology.content=deploy/examples/topology.yaml
cluster: euw1
image: {repository: registry.example.com/portolan}
tls:
  # Every cluster's issuer must use the same CA.
  certManager: {enabled: true, issuerRef: {name: portolan-ca}}
  extraDnsNames: [portolan.euw1.example.com]
peers:
  service:
    annotations: {external-dns.alpha.kubernetes.io/hostname: portolan.euw1.example.com}
