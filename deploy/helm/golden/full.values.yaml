# Enables every feature and sets every value that affects the output.
cluster: usw2
topology: {existingConfigMap: topology, trustDomain: production}
tls:
  certManager: {enabled: true, issuerRef: {name: portolan-ca}}
  caConfigMap: portolan-cas
  clientCa: {configMap: workload-cas, key: bundle.pem}
  extraDnsNames: [portolan.usw2.example.com]
image: {repository: registry.example.com/portolan, tag: "9.9", pullPolicy: Always}
imagePullSecrets: [{name: pull}]
replicas: 3
clusterDomain: usw2.internal
injection: {ca: "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----"}
podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}
extraArgs: [--admin-allowed-host=admin.example.com]
source: {watchPods: true, watchGateways: true, export: declared, writeImports: true}
pathHealth: Observe
capacityEstimate: Off
listenAddress: "::"
ipFamilyPolicy: PreferDualStack
ipFamilies: [IPv6, IPv4]
persistence: {storageClassName: fast, size: 5Gi}
xds:
  clientCertificates: optional
  clientStatus: namespace
  loadReports: bounded
  trustedReporters: [spiffe://production/ns/edge/sa/gateway]
  service: {type: LoadBalancer, annotations: {example.com/internal: "true"}, externalTrafficPolicy: Local}
  plaintext: {enabled: true, from: [10.0.0.0/8, "fd00::/8"]}
peers:
  service:
    annotations: {example.com/name: portolan.usw2.example.com}
    externalTrafficPolicy: Local
    loadBalancerClass: example.com/l4
    loadBalancerSourceRanges: [192.0.2.0/24]
    port: 8443
networkGateway:
  enabled: true
  proxy: true
  service: {annotations: {example.com/internal: "true"}, loadBalancerSourceRanges: [192.0.2.0/24]}
serviceAccount: {annotations: {example.com/role: portolan}}
networkPolicy:
  enabled: true
  peersFrom: [{ipBlock: {cidr: 192.0.2.0/24}}]
  metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
serviceMonitor: {enabled: true, interval: 30s, labels: {release: prometheus}}
log: {format: text, filter: debug}
extraEnv: [{name: TZ, value: UTC}]
priorityClassName: system-cluster-critical
podAnnotations: {example.com/pod: "yes"}
podLabels: {example.com/team: traffic}
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{key: dedicated, operator: Exists, effect: NoSchedule}]
affinity: {podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: []}}
topologySpreadConstraints: [{topologyKey: rack, maxSkew: 2, whenUnsatisfiable: DoNotSchedule, labelSelector: {}}]
