# Apply issuers.yaml first, then:
#   helm install portolan deploy/helm/portolan --kube-context usw2 -n portolan -f deploy/examples/usw2.yaml \
#     --set-file topology.content=deploy/examples/topology.yaml,injection.ca=root.pem
cluster: usw2
image: {repository: registry.example.com/portolan}
tls:
  certManager: {enabled: true, issuerRef: {name: portolan-control-planes, kind: Issuer}}
  clientCa: {configMap: portolan-workloads-ca}
  extraDnsNames: [portolan.usw2.example.com]
xds:
  clientStatus: namespace
  loadReports: bounded
peers:
  service:
    annotations: {external-dns.alpha.kubernetes.io/hostname: portolan.usw2.example.com}
