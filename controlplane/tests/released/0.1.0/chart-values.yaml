cluster: ""
topology:
  content: ""
  existingConfigMap: ""
  trustDomain: ""
tls:
  existingSecret: ""
  certManager:
    enabled: false
    issuerRef: {name: "", kind: ClusterIssuer, group: cert-manager.io}
    duration: 2160h
    renewBefore: 720h
  caConfigMap: ""
  extraDnsNames: []
image:
  repository: portolan
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
replicas: 1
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
listenAddress: ""
ipFamilyPolicy: ""
ipFamilies: []
xds:
  clientCertificates: required
  service:
    type: ClusterIP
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
log:
  format: json
  filter: ""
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
