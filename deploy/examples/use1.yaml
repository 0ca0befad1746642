# Apply issuers.yaml first, then:
#   helm install portolan deploy/helm/portolan --kube-context use1 -n portolan -f deploy/examples/use1.yaml \
#     --set-file topology.content=deploy/examples/topology.yaml,injection.ca=root.pem
cluster: use1
image: {repository: registry.example.com/portolan}
tls:
  certManager: {enabled: true, issuerRef: {name: portolan-control-planes, kind: Issuer}}
  clientCa: {configMap: portolan-workloads-ca}
  extraDnsNames: [portolan.use1.example.com]
xds:
  clientStatus: namespace
  loadReports: bounded
peers:
  service:
    annotations: {external-dns.alpha.kubernetes.io/hostname: portolan.use1.example.com}
