# helm install portolan deploy/helm/portolan --kube-context usw2 -n portolan --create-namespace \
#   -f deploy/examples/usw2.yaml --set-file topology.content=deploy/examples/topology.yaml
cluster: usw2
image: {repository: registry.example.com/portolan}
tls:
  # Every cluster's issuer must use the same CA.
  certManager: {enabled: true, issuerRef: {name: portolan-ca}}
  extraDnsNames: [portolan.usw2.example.com]
peers:
  service:
    annotations: {external-dns.alpha.kubernetes.io/hostname: portolan.usw2.example.com}
