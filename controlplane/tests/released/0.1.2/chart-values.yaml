cluster: ""
clusterDomain: cluster.local
topology:
  content: ""
  existingConfigMap: ""
  trustDomain: ""
tls:
  existingSecret: ""
  cert: ""
  key: ""
  ca: ""
  csi:
    driver: ""
    volumeAttributes: {}
  certManager:
    enabled: false
    issuerRef: {name: "", kind: ClusterIssuer, group: cert-manager.io}
    duration: 2160h
    renewBefore: 720h
  caConfigMap: ""
  clientCa: {configMap: "", secret: "", key: ca.crt}
  extraDnsNames: []
image:
  repository: portolan
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
replicas: null
markSilentReplicas: true
injection:
  enabled: true
  ca: ""
  admissionPolicy: ""
persistence:
  enabled: true
  storageClassName: ""
  accessModes: [ReadWriteOnce]
  size: 1Gi
resources:
  requests: {cpu: 100m, memory: 128Mi}
  limits: {memory: 512Mi}
source:
  watchPods: false
  watchGateways: false
  export: all
  writeImports: false
pathHealth: Enforce
capacityEstimate: Enforce
networkGateway:
  enabled: false
  replicas: null
  image: envoyproxy/envoy:v1.40.0
  existingSecret: ""
  service:
    type: LoadBalancer
    port: 15443
    nodePort: null
    annotations: {}
    loadBalancerSourceRanges: []
  proxy: false
  drainSeconds: 30
  concurrency: 2
  resources:
    requests: {cpu: 100m, memory: 128Mi}
listenAddress: ""
ipFamilyPolicy: ""
ipFamilies: []
xds:
  clientCertificates: required
  serviceAccountTokens: null
  clientStatus: all
  loadReports: trusted
  trustedReporters: []
  service:
    type: ClusterIP
    preferSameZone: true
    annotations: {}
    externalTrafficPolicy: ""
  plaintext:
    enabled: false
    from: []
peers:
  service:
    type: LoadBalancer
    annotations: {}
    externalTrafficPolicy: ""
    loadBalancerClass: ""
    loadBalancerSourceRanges: []
    port: 7443
    nodePort: null
crds:
  install: true
serviceAccount:
  create: true
  name: ""
  annotations: {}
rbac:
  create: true
  aggregate: true
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1
networkPolicy:
  enabled: false
  peersFrom: []
  xdsFrom: []
  metricsFrom: []
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
prometheusRule:
  enabled: false
  labels: {}
  runbookUrl: ""
grafanaDashboard:
  enabled: false
  namespace: ""
  labels: {}
  annotations: {}
log:
  format: json
  filter: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
extraArgs: []
extraEnv: []
priorityClassName: ""
terminationGracePeriodSeconds: 30
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints: []
nameOverride: ""
fullnameOverride: ""
