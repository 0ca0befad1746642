# Apply issuers.yaml first, then:
#   helm install portolan deploy/helm/portolan --kube-context euw1 -n portolan -f deploy/examples/euw1.yaml \
#     --set-file topology.content=deploy/examples/topology.yaml,injection.ca=root.pem
cluster: euw1
image: {repository: registry.example.com/portolan}
tls:
  certManager: {enabled: true, issuerRef: {name: portolan-control-planes, kind: Issuer}}
  clientCa: {configMap: portolan-workloads-ca}
  extraDnsNames: [portolan.euw1.example.com]
xds:
  clientStatus: namespace
  loadReports: bounded
peers:
  service:
    annotations: {external-dns.alpha.kubernetes.io/hostname: portolan.euw1.example.com}
