# Install one release per cluster. Only `cluster`, `topology` and `tls` are required. values.schema.json rejects unknown
# keys.

# This cluster's name in the topology.
cluster: ""

# The cluster's DNS domain.
clusterDomain: cluster.local

# The topology file, identical in every cluster. Replicas reload it without a restart.
topology:
  # The file's content: --set-file topology.content=topology.yaml
  content: ""
  # Or an existing ConfigMap in the release's namespace, with the key topology.yaml.
  existingConfigMap: ""
  # The topology's metadata.name. It is read from `content`; set it only for cert-manager with `existingConfigMap`.
  trustDomain: ""

# The cluster's certificate and key, and the CA of every control plane and network gateway. Without clientCa, it also
# signs the certificates of clients.
tls:
  # An existing Secret with tls.crt, tls.key and ca.crt. The certificate needs the URI SAN
  # spiffe://TOPOLOGY-NAME/cluster/CLUSTER, and a DNS SAN for each name that clients use for the xDS Service.
  existingSecret: ""
  # Or the PEM files, from which the chart makes that Secret: --set-file tls.cert=FILE,tls.key=FILE,tls.ca=FILE. The key
  # is then also stored in the Helm release.
  cert: ""
  key: ""
  ca: ""
  # Or a CSI driver that provides those three files, such as csi.cert-manager.io.
  csi:
    driver: ""
    volumeAttributes: {}
  # Or let cert-manager issue the certificate. Every cluster's issuer must chain to the same CA.
  certManager:
    enabled: false
    # Set `kind: Issuer`. With a ClusterIssuer, a Certificate in any namespace can get the identity of a peer.
    issuerRef: {name: "", kind: ClusterIssuer, group: cert-manager.io}
    # Renewed certificates are reloaded without a restart.
    duration: 2160h
    renewBefore: 720h
  # An existing ConfigMap in the release's namespace whose key ca.crt is the bundle of trusted CAs. It replaces the
  # Secret's ca.crt. During a CA rotation, include both CAs. Replicas reload it without a restart.
  caConfigMap: ""
  # A separate CA for the certificates of xDS clients, so that a workload can never become a peer: an existing ConfigMap
  # or Secret in the release's namespace, and its key.
  clientCa: {configMap: "", secret: "", key: ca.crt}
  # Additional DNS names for the cert-manager certificate, such as the host of this control plane's address in the
  # topology.
  extraDnsNames: []

image:
  repository: portolan
  # Defaults to the chart's appVersion.
  tag: ""
  # A digest (sha256:…) overrides the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The number of control plane replicas. Each serves xDS, and the Lease holder publishes the cluster's state. Replica 0
# is the cluster's Raft member. Changing this value causes a rolling restart, because each replica has the list of all.
# Scaling down also stops the surplus replicas at once, so scaling to 1 leaves none running until replica 0 has
# restarted. As in any restart of a single replica, connected clients keep their endpoints and new clients wait. To
# avoid that wait, keep at least 2. Defaults to 2 for an install, and to the current number for an upgrade.
replicas: null
# Let a replica mark another as not ready when its node goes silent, so that the Services stop using it within seconds.
markSilentReplicas: true

# Give Pods a bootstrap, the CA and a token if they or their namespace are labeled portolan.dev/inject=true. This needs
# xds.serviceAccountTokens, and MutatingAdmissionPolicy in the cluster. Without the latter, use `portolan inject`.
injection:
  enabled: true
  # The PEM bundle that clients verify the control plane with: --set-file injection.ca=ca.pem. Defaults to the CA of
  # `tls` at the time of the install or upgrade. Set it with tls.certManager, tls.csi or `helm template`, where the
  # chart cannot read that.
  ca: ""
  # The version of MutatingAdmissionPolicy: v1, v1beta1 or none. Defaults to what the cluster serves, which
  # `helm template` cannot see. If it is set, an unknown CA is an error and not a warning.
  admissionPolicy: ""

# The data directory. Replica 0 stores the Raft log there, so the volume must outlive the Pod.
persistence:
  enabled: true
  # Defaults to the cluster's default StorageClass.
  storageClassName: ""
  accessModes: [ReadWriteOnce]
  size: 1Gi

resources:
  requests: {cpu: 100m, memory: 128Mi}
  limits: {memory: 512Mi}

# Service discovery.
source:
  # Also watch Pods, for their portolan.dev/weight, capacity, warmup and shard-label annotations. This is expensive in a
  # large cluster.
  watchPods: false
  # Also watch Gateways, their routes, and Secrets of type kubernetes.io/tls, to configure Envoy gateways. Routes
  # attached to Services are always watched. RBAC cannot filter Secrets by type, so this lets the control plane read all
  # Secrets. It also reads ConfigMaps, for the CAs of BackendTLSPolicies.
  watchGateways: false
  # The services to publish to other clusters: all, or declared (those with a ServiceExport, and those in namespaces
  # labeled portolan.dev/export=true).
  export: all
  # Write ServiceImports, with their Services and EndpointSlices, for consumers of the Multi-Cluster Services API. xDS
  # clients do not need them, and this requires write access to all Services and EndpointSlices. Each exported service
  # gets an import and a ClusterIP, so if you enable this anywhere, set `export: declared` in every cluster.
  writeImports: false

# The defaults for this cluster's clients, where no TrafficPolicy sets the field of the same name: Enforce, Observe
# (report, and shift no traffic) or Off.
# Whether traffic moves away from localities that are unreachable, failing or slow. Outages leaves only those that are
# unreachable or fail nearly every call, and reports the rest.
pathHealth: Outages
# Whether traffic spills by estimated capacity where none is configured.
capacityEstimate: Enforce

# Envoys that carry calls to and from clusters on other networks, over mTLS. See docs/networks.md.
networkGateway:
  enabled: false
  # Defaults to one for each of the cluster's zones in topology.content, or else 3, and at least 2.
  replicas: null
  # It needs bash, with which the preStop hook starts the drain.
  image: envoyproxy/envoy:v1.40.0
  # A Secret with tls.crt, tls.key and ca.crt, for the URI SAN spiffe://TOPOLOGY-NAME/network-gateway/CLUSTER. With
  # tls.certManager, the chart has one issued.
  existingSecret: ""
  # The Service whose address the topology lists under this cluster's `gateways`. It must pass TCP through. Its options
  # are those of peers.service.
  service:
    type: LoadBalancer
    port: 15443
    nodePort: null
    annotations: {}
    externalTrafficPolicy: ""
    loadBalancerClass: ""
    loadBalancerSourceRanges: []
  # A forward proxy for this cluster's callers without xDS, at RELEASE-proxy.NAMESPACE:3128.
  proxy: false
  # How long a stopping Envoy lets open calls finish.
  drainSeconds: 30
  # The number of Envoy's worker threads.
  concurrency: 2
  resources:
    requests: {cpu: 100m, memory: 128Mi}

# The listen address. Use `::` in an IPv6-only or dual-stack cluster. Defaults to all IPv4 addresses.
listenAddress: ""
# The Services' IP family policy (SingleStack, PreferDualStack or RequireDualStack) and families, such as [IPv4, IPv6],
# in order of preference. Both default to the cluster's settings.
ipFamilyPolicy: ""
ipFamilies: []

# The Service for xDS clients.
xds:
  # required, or optional to also accept clients with neither a certificate nor a token.
  clientCertificates: required
  # Accept a service account token with the audience `portolan` instead of a certificate. Any Pod of the cluster can get
  # one. Defaults to true for an install, and to the current setting for an upgrade.
  serviceAccountTokens: null
  # The clients that a caller of CSDS sees: all, or namespace for those of its own namespace.
  clientStatus: all
  # trusted, or bounded to limit how much traffic the load reports of one identity can move.
  loadReports: trusted
  # With bounded, the SPIFFE IDs that are exempt because they send most of a service's traffic.
  trustedReporters: []
  service:
    type: ClusterIP
    # Send clients to a ready replica in their own zone, if there is one. Kubernetes 1.30 ignores it by default.
    preferSameZone: true
    annotations: {}
    # For type LoadBalancer or NodePort: Cluster (the Kubernetes default) or Local. Only Local preserves the source
    # address of external clients, which plaintext.from and networkPolicy.xdsFrom match on. Otherwise the source is a
    # node of this cluster. With NodePort and Local, only nodes that run a Portolan Pod accept connections.
    externalTrafficPolicy: ""
  # An additional plaintext port for clients that cannot use TLS, such as grpc-js without its package, and the CIDRs that
  # may connect to it.
  plaintext:
    enabled: false
    from: []

# The Service for other clusters' control planes. The topology's controlPlane.address must reach it.
peers:
  service:
    type: LoadBalancer
    annotations: {}
    # See xds.service. networkPolicy.peersFrom needs Local to match other clusters' addresses. With NodePort and Local,
    # the address in the topology must be a node that runs a Portolan Pod.
    externalTrafficPolicy: ""
    loadBalancerClass: ""
    loadBalancerSourceRanges: []
    # The port of this cluster's address in the topology.
    port: 7443
    # For type NodePort.
    nodePort: null

# The CustomResourceDefinitions. They are kept on uninstall, because deleting them would delete every policy object.
crds:
  install: true

serviceAccount:
  create: true
  # Defaults to the release's full name.
  name: ""
  annotations: {}

rbac:
  create: true
  # Let users who can edit a namespace write its TrafficPolicies, and users who can view it read them. In a config
  # cluster, they can then change that namespace's traffic in every region.
  aggregate: true

podDisruptionBudget:
  # Applies only with more than one replica. With one, it would block every node drain.
  enabled: true
  maxUnavailable: 1

networkPolicy:
  enabled: false
  # The NetworkPolicy peers that may reach each port. An empty list allows all sources. An ipBlock matches external
  # sources only if the Service's externalTrafficPolicy is Local. Without Local, peersFrom blocks the other clusters.
  peersFrom: []
  xdsFrom: []
  metricsFrom: []

# Needs the Prometheus operator's CRDs. With networkGateway, another scrapes its Envoys.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

# The alerts of docs/monitoring.md. Needs the Prometheus operator's CRDs.
prometheusRule:
  enabled: false
  labels: {}
  # Where you publish docs/monitoring.md. Each alert links to its section there.
  runbookUrl: ""

# A ConfigMap with a dashboard, for Grafana's sidecar.
grafanaDashboard:
  enabled: false
  # The namespace that the sidecar searches. Empty uses the release's.
  namespace: ""
  # The labels that the sidecar selects. Empty uses grafana_dashboard: "1".
  labels: {}
  annotations: {}

log:
  format: json
  # A filter in RUST_LOG syntax. Empty uses the program's default.
  filter: ""

# On OpenShift, which assigns the IDs itself, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# Additional flags of `portolan serve`, and environment variables.
extraArgs: []
extraEnv: []
priorityClassName: ""
terminationGracePeriodSeconds: 30
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
# Without a podAntiAffinity, replicas prefer a zone and a node without another replica.
affinity: {}
# Defaults to spreading over zones, then over nodes.
topologySpreadConstraints: []

nameOverride: ""
fullnameOverride: ""
