---
# Source: portolan/templates/networkpolicy.yaml
# Ingress only: a control plane connects to the API server, its peers, and the endpoints and gateways of other clusters.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: portolan
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: portolan
      app.kubernetes.io/instance: portolan
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: peers}]
      from:
        # Always allow this cluster's replicas.
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: portolan
              app.kubernetes.io/instance: portolan
        - ipBlock:
            cidr: 192.0.2.0/24
    - ports:
        - {port: xds}
        - {port: xds-plaintext}
    - ports: [{port: metrics}]
      from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring

---
# Source: portolan/templates/network-gateway.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: portolan-gateway
  namespace: portolan
  labels:
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: portolan-gateway
    app.kubernetes.io/version: 0.1.3
    helm.sh/chart: portolan-0.1.3
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: portolan-gateway
      app.kubernetes.io/instance: portolan

---
# Source: portolan/templates/poddisruptionbudget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: portolan
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
spec:
  maxUnavailable: 1
  # A replica that is not ready can always be evicted.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: portolan
      app.kubernetes.io/instance: portolan

---
# Source: portolan/templates/rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: portolan
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
  annotations:
    example.com/role: portolan

---
# Source: portolan/templates/injection.yaml
# What `portolan inject` reads.
apiVersion: v1
kind: ConfigMap
metadata:
  name: portolan-injection
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
    app.kubernetes.io/component: injection
data:
  server: portolan.portolan.svc:7444
  ca.crt: "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n"

---
# Source: portolan/templates/network-gateway.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: portolan-gateway
  namespace: portolan
  labels:
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: portolan-gateway
    app.kubernetes.io/version: 0.1.3
    helm.sh/chart: portolan-0.1.3
data:
  envoy.yaml: |
    node:
      cluster: "usw2"
      metadata:
        portolan.dev/os: linux
        portolan.dev/tls-cert: /tls/tls.crt
        portolan.dev/tls-key: /tls/tls.key
        portolan.dev/tls-ca: /ca/ca.crt
        portolan.dev/proxy-port: "3128"
    admin: {address: {socket_address: {address: 127.0.0.1, port_value: 9901}}}
    deferred_stat_options: {enable_deferred_creation_stats: true}
    layered_runtime:
      layers:
        - name: portolan
          static_layer:
            re2.max_program_size.error_level: 1000000
            overload.premature_reset_total_stream_count: 2000000000
    dynamic_resources:
      ads_config: {api_type: DELTA_GRPC, grpc_services: [{envoy_grpc: {cluster_name: portolan}}]}
      cds_config: {ads: {}}
      lds_config: {ads: {}}
    cluster_manager:
      load_stats_config: {api_type: GRPC, grpc_services: [{envoy_grpc: {cluster_name: portolan}}]}
    static_resources:
      clusters:
        - name: portolan
          type: STRICT_DNS
          dns_lookup_family: V4_PREFERRED
          connect_timeout: 1s
          load_assignment:
            cluster_name: portolan
            endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: portolan.portolan.svc, port_value: 7444}}}}]}]
          typed_extension_protocol_options:
            envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
              "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
              explicit_http_config: {http2_protocol_options: {connection_keepalive: {interval: 2s, timeout: 3s}}}
          transport_socket:
            name: envoy.transport_sockets.tls
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
              sni: portolan.portolan.svc
              common_tls_context:
                alpn_protocols: [h2]
                tls_params: {ecdh_curves: [P-256, P-384]}
                tls_certificate_sds_secret_configs: [{name: client, sds_config: {path_config_source: {path: /config/client.yaml}}}]
                validation_context_sds_secret_config: {name: server, sds_config: {path_config_source: {path: /config/server.yaml}}}
        - name: portolan.network/admin
          load_assignment:
            cluster_name: portolan.network/admin
            endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 9901}}}}]}]
  client.yaml: |
    resources:
      - "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret
        name: client
        tls_certificate: {certificate_chain: {filename: /tls/tls.crt}, private_key: {filename: /tls/tls.key}}
  server.yaml: |
    resources:
      - "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret
        name: server
        validation_context:
          trusted_ca: {filename: /ca/ca.crt}
          match_typed_subject_alt_names: [{san_type: DNS, matcher: {exact: portolan.portolan.svc}}]

---
# Source: portolan/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: portolan
    app.kubernetes.io/version: 0.1.3
    helm.sh/chart: portolan-0.1.3
  name: drains.portolan.dev
spec:
  group: portolan.dev
  names:
    categories:
    - portolan
    kind: Drain
    plural: drains
    singular: drain
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.scope
      name: Scope
      type: string
    - jsonPath: .status.conditions[?(@.type=='Accepted')].status
      name: Accepted
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.percent
      name: Percent
      type: integer
    - jsonPath: .spec.reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Takes a region, cluster or zone out of service, and restores
          it afterwards.
        properties:
          spec:
            description: Takes a region, cluster or zone out of service, and restores
              it afterwards.
            properties:
              endTime:
                description: When the drain ends. By default, it lasts until it is
                  deleted.
                format: date-time
                maxLength: 64
                nullable: true
                type: string
              force:
                description: Whether to accept the drain even if it leaves a service
                  without other endpoints.
                nullable: true
                type: boolean
              over:
                description: The time over which traffic moves away. Defaults to `5m`.
                maxLength: 32
                minLength: 2
                nullable: true
                pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                type: string
              percent:
                description: The percentage of capacity to remove. Defaults to 100.
                format: int64
                maximum: 100
                minimum: 1
                nullable: true
                type: integer
              reason:
                description: A note that explains the drain to other operators.
                maxLength: 1024
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: the reason is empty
                  rule: self.matches('[^\\s]')
              restoreOver:
                description: The time over which traffic returns after the drain ends.
                  Defaults to `10m`.
                maxLength: 32
                minLength: 2
                nullable: true
                pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                type: string
              scope:
                description: What to drain. Set exactly one of `region`, `cluster`
                  and `zone`.
                properties:
                  cluster:
                    description: A whole cluster.
                    maxLength: 63
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                  region:
                    description: A whole region.
                    maxLength: 63
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                  zone:
                    description: A zone, in every cluster that spans it. Write `REGION:ZONE`
                      if several regions have a zone of that name.
                    maxLength: 127
                    nullable: true
                    pattern: ^([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?:)?[A-Za-z0-9]([-_.A-Za-z0-9]{0,61}[A-Za-z0-9])?$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: '`scope` must set exactly one of `region`, `cluster` and
                    `zone`'
                  rule: '[has(self.region), has(self.cluster), has(self.zone)].filter(given,
                    given).size() == 1'
              services:
                description: The services to drain, each as `NAME.NAMESPACE`. Defaults
                  to all services.
                items:
                  maxLength: 127
                  type: string
                maxItems: 1000
                minItems: 1
                nullable: true
                type: array
              startTime:
                description: When the drain starts. Defaults to immediately.
                format: date-time
                maxLength: 64
                nullable: true
                type: string
            required:
            - reason
            - scope
            type: object
            x-kubernetes-validations:
            - message: '`endTime` is not after `startTime`'
              rule: '!has(self.startTime) || !has(self.endTime) || timestamp(self.startTime)
                < timestamp(self.endTime)'
          status:
            description: The observed state of a Drain.
            nullable: true
            properties:
              clusters:
                default: []
                description: The policy state of each cluster.
                items:
                  description: The policy state of one cluster.
                  properties:
                    nacked:
                      description: The number of the cluster's xDS clients that NACKed
                        their configuration. Absent until the cluster reports it.
                      format: int64
                      maximum: 4294967295
                      minimum: 0
                      nullable: true
                      type: integer
                    name:
                      description: The cluster's name.
                      type: string
                    revision:
                      description: The policy revision that the cluster has applied.
                        Absent until it reports one.
                      format: int64
                      minimum: 0
                      nullable: true
                      type: integer
                  required:
                  - name
                  type: object
                type: array
              conditions:
                default: []
                description: The object's conditions.
                items:
                  description: One aspect of the object's current state.
                  properties:
                    lastTransitionTime:
                      description: When `status` last changed.
                      format: date-time
                      type: string
                    message:
                      description: A human-readable explanation.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: The object generation that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: A machine-readable reason for the status.
                      maxLength: 1024
                      minLength: 1
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: 'The condition type: `Accepted`, `Programmed`,
                        `Drained` or `ResolvedRefs`.'
                      maxLength: 316
                      minLength: 1
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              percent:
                description: The percentage of capacity removed so far.
                format: int64
                maximum: 4294967295
                minimum: 0
                nullable: true
                type: integer
              phase:
                description: '`Pending`, `Ramping`, `Complete`, `Restoring` or `Ended`.'
                nullable: true
                type: string
              remainingRequestsPerSecond:
                description: The request rate that clients still send to the drained
                  scope.
                format: int64
                minimum: 0
                nullable: true
                type: integer
              revision:
                description: The policy revision of the last change to this object.
                format: int64
                minimum: 0
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: Drain
        type: object
    served: true
    storage: true
    subresources:
      status: {}

---
# Source: portolan/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: portolan
    app.kubernetes.io/version: 0.1.3
    helm.sh/chart: portolan-0.1.3
  name: trafficpolicies.portolan.dev
spec:
  group: portolan.dev
  names:
    categories:
    - portolan
    kind: TrafficPolicy
    plural: trafficpolicies
    singular: trafficpolicy
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=='Accepted')].status
      name: Accepted
      type: string
    - jsonPath: .status.conditions[?(@.type=='Programmed')].status
      name: Programmed
      type: string
    - jsonPath: .status.revision
      name: Revision
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Controls how a service's traffic is placed, balanced and retried.
        properties:
          spec:
            description: Controls how a service's traffic is placed, balanced and
              retried.
            properties:
              capacity:
                description: The capacity of one ready endpoint of weight 1.
                nullable: true
                properties:
                  concurrentRequests:
                    description: Concurrent requests. Not supported yet.
                    format: int64
                    maximum: 4294967295
                    minimum: 1
                    nullable: true
                    type: integer
                  requestsPerSecond:
                    description: Requests per second.
                    format: double
                    nullable: true
                    type: number
                    x-kubernetes-validations:
                    - message: '`requestsPerSecond` must be more than 0'
                      rule: self > 0.0
                type: object
                x-kubernetes-validations:
                - message: set exactly one of `requestsPerSecond` and `concurrentRequests`
                  rule: has(self.requestsPerSecond) != has(self.concurrentRequests)
              capacityEstimate:
                description: 'Whether traffic spills by estimated capacity where none
                  is configured: `Enforce`, `Observe` or `Off`. Defaults to each cluster''s
                  setting.'
                enum:
                - Enforce
                - Observe
                - "Off"
                - false
                x-kubernetes-preserve-unknown-fields: true
              connection:
                description: Each client's connection and request limits.
                nullable: true
                properties:
                  connectTimeout:
                    description: The time limit for opening a connection.
                    maxLength: 32
                    minLength: 2
                    nullable: true
                    pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                    type: string
                  maxPendingRequests:
                    description: The maximum number of requests waiting for a connection.
                    format: int64
                    maximum: 4294967295
                    minimum: 1
                    nullable: true
                    type: integer
                  maxRequests:
                    description: The maximum number of requests that one client has
                      in flight to the service.
                    format: int64
                    maximum: 4294967295
                    minimum: 1
                    nullable: true
                    type: integer
                type: object
              endpointHashKey:
                description: What identifies an endpoint under RingHash and Maglev.
                enum:
                - Address
                - Hostname
                type: string
              loadBalancer:
                description: How a client picks an endpoint.
                nullable: true
                properties:
                  custom:
                    description: Settings of `Custom`.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  hotCold:
                    description: Settings of `HotCold`.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  leastRequest:
                    description: Settings of `LeastRequest`.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  maglev:
                    description: Settings of `Maglev`. `header` is the request header
                      to hash.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  peakEwma:
                    description: Settings of `PeakEwma`.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  prefixAffinity:
                    description: Settings of `PrefixAffinity`.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  requestCost:
                    description: Settings of `RequestCost`.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  ringHash:
                    description: Settings of `RingHash`. `header` is the request header
                      to hash.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  roundRobin:
                    description: Settings of `RoundRobin`.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  type:
                    description: The load balancing strategy. Defaults to `LeastRequest`.
                    enum:
                    - LeastRequest
                    - RoundRobin
                    - WeightedRoundRobin
                    - PeakEwma
                    - RingHash
                    - Maglev
                    - HotCold
                    - RequestCost
                    - PrefixAffinity
                    - Custom
                    nullable: true
                    type: string
                  warmup:
                    description: Slow start settings for new endpoints.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  weightedRoundRobin:
                    description: Settings of `WeightedRoundRobin`.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
              locality:
                description: Where traffic goes.
                nullable: true
                properties:
                  allowedRegions:
                    description: Traffic never goes to other regions, even if all
                      of these are down.
                    items:
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 100
                    minItems: 1
                    nullable: true
                    type: array
                  clusterWeights:
                    description: Splits traffic among clusters by weight instead of
                      by tier.
                    items:
                      description: A weighted cluster.
                      properties:
                        cluster:
                          description: The cluster.
                          maxLength: 63
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        weight:
                          description: The weight relative to the other clusters.
                            0 removes the cluster.
                          format: int64
                          maximum: 4294967295
                          minimum: 0
                          type: integer
                      required:
                      - cluster
                      - weight
                      type: object
                    maxItems: 256
                    nullable: true
                    type: array
                    x-kubernetes-validations:
                    - message: every weight is zero
                      rule: self.exists(target, target.weight > 0)
                  failback:
                    description: How traffic returns to a recovered locality.
                    nullable: true
                    properties:
                      holdDown:
                        description: How long the locality must be healthy before
                          the ramp starts. Defaults to `30s`.
                        maxLength: 32
                        minLength: 2
                        nullable: true
                        pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                        type: string
                      ramp:
                        description: The time to ramp up to the full share. Defaults
                          to `60s`.
                        maxLength: 32
                        minLength: 2
                        nullable: true
                        pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                        type: string
                    type: object
                  failover:
                    description: The failover targets. Overrides those of the topology.
                    items:
                      description: A weighted region.
                      properties:
                        region:
                          description: The region.
                          maxLength: 63
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        weight:
                          description: The weight relative to the other regions.
                          format: int64
                          maximum: 4294967295
                          minimum: 0
                          type: integer
                      required:
                      - region
                      - weight
                      type: object
                    maxItems: 100
                    nullable: true
                    type: array
                    x-kubernetes-validations:
                    - message: every weight is zero
                      rule: self.exists(target, target.weight > 0)
                  overprovisioningPercent:
                    description: The overprovisioning factor, used when demand or
                      capacity is unknown. Defaults to 140.
                    format: int64
                    maximum: 1000
                    minimum: 100
                    nullable: true
                    type: integer
                  preference:
                    description: Whether to prefer the client's zone, its region or
                      neither. Defaults to `Zone`.
                    enum:
                    - Zone
                    - Region
                    - None
                    nullable: true
                    type: string
                  targetUtilizationPercent:
                    description: Traffic spills to the next tier above this utilization.
                      Defaults to 80.
                    format: int64
                    maximum: 100
                    minimum: 1
                    nullable: true
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: '`failover` and `clusterWeights` are mutually exclusive:
                    cluster weights replace the failover tiers'
                  rule: '!has(self.failover) || !has(self.clusterWeights)'
              outlierDetection:
                description: When clients eject failing endpoints.
                nullable: true
                properties:
                  baseEjectionTime:
                    description: The duration of the first ejection.
                    maxLength: 32
                    minLength: 2
                    nullable: true
                    pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                    type: string
                  consecutiveErrors:
                    description: The number of consecutive errors that ejects an endpoint.
                    format: int64
                    maximum: 4294967295
                    minimum: 1
                    nullable: true
                    type: integer
                  ejectWholeLocality:
                    description: Whether to eject a locality entirely when all of
                      its endpoints fail.
                    nullable: true
                    type: boolean
                  interval:
                    description: How often endpoints are evaluated.
                    maxLength: 32
                    minLength: 2
                    nullable: true
                    pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                    type: string
                  maxEjectionPercent:
                    description: The maximum percentage of a locality's endpoints
                      to eject.
                    format: int64
                    maximum: 100
                    minimum: 0
                    nullable: true
                    type: integer
                type: object
              pathHealth:
                description: 'Whether traffic moves away from localities that are
                  unreachable, failing or slow: `Enforce`, `Observe` or `Off`. Defaults
                  to each cluster''s setting.'
                enum:
                - Enforce
                - Observe
                - "Off"
                - false
                x-kubernetes-preserve-unknown-fields: true
              retry:
                description: The retry policy.
                nullable: true
                properties:
                  attempts:
                    description: The maximum number of retries after the first attempt.
                    format: int64
                    maximum: 10
                    minimum: 1
                    nullable: true
                    type: integer
                  backoff:
                    description: The backoff between attempts.
                    nullable: true
                    properties:
                      base:
                        description: The backoff before the first retry. Defaults
                          to `25ms`.
                        maxLength: 32
                        minLength: 2
                        nullable: true
                        pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                        type: string
                      max:
                        description: The maximum backoff. Defaults to `250ms`.
                        maxLength: 32
                        minLength: 2
                        nullable: true
                        pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                        type: string
                    type: object
                  budgetPercent:
                    description: The maximum number of retries per 100 requests.
                    format: int64
                    maximum: 100
                    minimum: 1
                    nullable: true
                    type: integer
                  "on":
                    description: The gRPC status codes to retry.
                    items:
                      maxLength: 32
                      type: string
                    maxItems: 16
                    minItems: 1
                    nullable: true
                    type: array
                  perTryTimeout:
                    description: The time limit for one attempt.
                    maxLength: 32
                    minLength: 2
                    nullable: true
                    pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                    type: string
                type: object
              rollout:
                description: Makes later edits go region by region, and reverts one
                  that does harm.
                nullable: true
                properties:
                  interval:
                    description: 'How long each stage lasts: at least 10s, and 5m
                      by default.'
                    maxLength: 32
                    minLength: 2
                    nullable: true
                    pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                    type: string
                  regions:
                    description: The regions that come first, in order. The others
                      share the last stage.
                    items:
                      maxLength: 63
                      type: string
                    maxItems: 100
                    minItems: 1
                    nullable: true
                    type: array
                type: object
              stayWithin:
                description: Calls never leave the client's cluster, region or boundary.
                  The strictest value of any policy applies.
                enum:
                - Cluster
                - Region
                - Boundary
                type: string
              targetRefs:
                description: The targets, in the policy's namespace.
                items:
                  description: A target of the policy.
                  properties:
                    group:
                      description: The API group. Only the core group, `""`, is supported.
                      enum:
                      - ""
                      nullable: true
                      type: string
                    kind:
                      description: '`Service`, or `Namespace` for all services in
                        the policy''s namespace.'
                      enum:
                      - Service
                      - Namespace
                      type: string
                    name:
                      description: The target's name.
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    sectionName:
                      description: The name of one port of the Service. Defaults to
                        all ports.
                      maxLength: 63
                      minLength: 1
                      nullable: true
                      type: string
                  required:
                  - kind
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: '`sectionName` is only valid for a Service target'
                    rule: self.kind == 'Service' || !has(self.sectionName)
                maxItems: 16
                minItems: 1
                type: array
              timeout:
                description: The time limit for a request, including retries.
                maxLength: 32
                minLength: 2
                nullable: true
                pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                type: string
                x-kubernetes-validations:
                - message: '`timeout` is zero, which would fail every request'
                  rule: self.matches('[1-9]')
            required:
            - targetRefs
            type: object
          status:
            description: The observed state of a TrafficPolicy.
            nullable: true
            properties:
              clusters:
                default: []
                description: The policy state of each cluster.
                items:
                  description: The policy state of one cluster.
                  properties:
                    nacked:
                      description: The number of the cluster's xDS clients that NACKed
                        their configuration. Absent until the cluster reports it.
                      format: int64
                      maximum: 4294967295
                      minimum: 0
                      nullable: true
                      type: integer
                    name:
                      description: The cluster's name.
                      type: string
                    revision:
                      description: The policy revision that the cluster has applied.
                        Absent until it reports one.
                      format: int64
                      minimum: 0
                      nullable: true
                      type: integer
                  required:
                  - name
                  type: object
                type: array
              conditions:
                default: []
                description: The object's conditions.
                items:
                  description: One aspect of the object's current state.
                  properties:
                    lastTransitionTime:
                      description: When `status` last changed.
                      format: date-time
                      type: string
                    message:
                      description: A human-readable explanation.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: The object generation that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: A machine-readable reason for the status.
                      maxLength: 1024
                      minLength: 1
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: 'The condition type: `Accepted`, `Programmed`,
                        `Drained` or `ResolvedRefs`.'
                      maxLength: 316
                      minLength: 1
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              revision:
                description: The policy revision of the last change to this object.
                format: int64
                minimum: 0
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: TrafficPolicy
        type: object
    served: true
    storage: true
    subresources:
      status: {}

---
# Source: portolan/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: portolan-portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
rules:
  # Service discovery.
  - apiGroups: [""]
    resources: [services, nodes, namespaces, pods]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  # Verify the service account tokens of xDS clients.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  - nonResourceURLs: [/openid/v1/jwks]
    verbs: [get]
  # Policy objects, their status, and Events.
  - apiGroups: [portolan.dev]
    resources: [trafficpolicies, drains]
    verbs: [list, watch]
  - apiGroups: [portolan.dev]
    resources: [trafficpolicies/status, drains/status]
    verbs: [patch]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
  # Multi-Cluster Services: read exports and imports, and write the status of exports.
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports, serviceimports]
    verbs: [list, watch]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports/status]
    verbs: [patch]
  # Write imports. RBAC cannot limit this to the Services and EndpointSlices that Portolan manages.
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceimports]
    verbs: [create, patch, delete]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceimports/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [services]
    verbs: [create, patch, delete]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [create, patch, delete]
  # Routes attached to Services, and their status.
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes, grpcroutes]
    verbs: [list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes/status, grpcroutes/status]
    verbs: [patch]
  # Gateways, their certificates and their status. Only Secrets of type kubernetes.io/tls are requested.
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses, gateways, referencegrants, backendtlspolicies]
    verbs: [list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses/status, gateways/status, backendtlspolicies/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [secrets, configmaps]
    verbs: [list, watch]

---
# Source: portolan/templates/rbac.yaml
# Users who can edit a namespace can write its TrafficPolicies, and users who can view it can read them. Drains are
# excluded because they affect whole zones and regions.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: portolan-portolan-edit
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [portolan.dev]
    resources: [trafficpolicies]
    verbs: [create, update, patch, delete, deletecollection]

---
# Source: portolan/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: portolan-portolan-view
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [portolan.dev]
    resources: [trafficpolicies]
    verbs: [get, list, watch]

---
# Source: portolan/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: portolan-portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: portolan-portolan}
subjects:
  - {kind: ServiceAccount, name: portolan, namespace: portolan}

---
# Source: portolan/templates/rbac.yaml
# Leader election: selects the replica that publishes cluster state and writes objects.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: portolan
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [portolan, portolan-publisher]
    verbs: [get, update]
  # RBAC cannot restrict create by resource name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  # Mark a silent replica as not ready.
  - apiGroups: [""]
    resources: [pods]
    resourceNames: ["portolan-0","portolan-1","portolan-2"]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/status]
    resourceNames: ["portolan-0","portolan-1","portolan-2"]
    verbs: [patch]

---
# Source: portolan/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: portolan
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: portolan}
subjects:
  - {kind: ServiceAccount, name: portolan, namespace: portolan}

---
# Source: portolan/templates/network-gateway.yaml
# For other clusters' gateways. This cluster's clients call the Pods directly.
apiVersion: v1
kind: Service
metadata:
  name: portolan-gateway
  namespace: portolan
  labels:
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: portolan-gateway
    app.kubernetes.io/version: 0.1.3
    helm.sh/chart: portolan-0.1.3
  annotations:
    example.com/internal: "true"
spec:
  type: LoadBalancer
  ipFamilyPolicy: PreferDualStack
  ipFamilies: ["IPv6","IPv4"]
  loadBalancerSourceRanges:
    - 192.0.2.0/24
  selector:
    app.kubernetes.io/name: portolan-gateway
    app.kubernetes.io/instance: portolan
  ports:
    - name: inbound
      port: 15443
      targetPort: inbound
      appProtocol: tls

---
# Source: portolan/templates/network-gateway.yaml
# The scrape target for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: portolan-envoys
  namespace: portolan
  labels:
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: portolan-gateway
    app.kubernetes.io/version: 0.1.3
    helm.sh/chart: portolan-0.1.3
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: portolan-gateway
    app.kubernetes.io/instance: portolan
  ports:
    - {name: http-metrics, port: 15021, targetPort: health, appProtocol: http}

---
# Source: portolan/templates/network-gateway.yaml
apiVersion: v1
kind: Service
metadata:
  name: portolan-proxy
  namespace: portolan
  labels:
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: portolan-gateway
    app.kubernetes.io/version: 0.1.3
    helm.sh/chart: portolan-0.1.3
spec:
  ipFamilyPolicy: PreferDualStack
  ipFamilies: ["IPv6","IPv4"]
  trafficDistribution: PreferSameZone
  selector:
    app.kubernetes.io/name: portolan-gateway
    app.kubernetes.io/instance: portolan
  ports:
    - {name: proxy, port: 3128, targetPort: proxy}

---
# Source: portolan/templates/services.yaml
# For xDS clients. It selects only ready replicas, which have synced their own cluster.
apiVersion: v1
kind: Service
metadata:
  name: portolan
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
  annotations:
    example.com/internal: "true"
spec:
  type: LoadBalancer
  ipFamilyPolicy: PreferDualStack
  ipFamilies: ["IPv6","IPv4"]
  externalTrafficPolicy: Local
  trafficDistribution: PreferSameZone
  selector:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
  ports:
    # A mesh sidecar reads appProtocol before the name, which would mean plaintext gRPC.
    - {name: grpc-xds, port: 7444, targetPort: xds, appProtocol: tls}
    - {name: grpc-plain, port: 7445, targetPort: xds-plaintext, appProtocol: grpc}

---
# Source: portolan/templates/services.yaml
# For other clusters' control planes. Any replica relays a request to the right one. It selects only ready
# replicas; readiness waits for neither Raft nor another cluster.
apiVersion: v1
kind: Service
metadata:
  name: portolan-peers
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
  annotations:
    example.com/name: portolan.usw2.example.com
spec:
  type: LoadBalancer
  ipFamilyPolicy: PreferDualStack
  ipFamilies: ["IPv6","IPv4"]
  externalTrafficPolicy: Local
  loadBalancerClass: example.com/l4
  loadBalancerSourceRanges:
    - 192.0.2.0/24
  selector:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
  ports:
    - name: grpc-peers
      port: 8443
      targetPort: peers
      appProtocol: tls

---
# Source: portolan/templates/services.yaml
# A DNS name for each replica, and the scrape target for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: portolan-nodes
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  ipFamilies: ["IPv6","IPv4"]
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
  ports:
    - {name: grpc-peers, port: 7443, targetPort: peers, appProtocol: tls}
    - {name: http-metrics, port: 7481, targetPort: metrics, appProtocol: http}

---
# Source: portolan/templates/network-gateway.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: portolan-gateway
  namespace: portolan
  labels:
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: portolan-gateway
    app.kubernetes.io/version: 0.1.3
    helm.sh/chart: portolan-0.1.3
spec:
  replicas: 3
  # Clients and load balancers must have a new Pod before an old one stops.
  minReadySeconds: 10
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels:
      app.kubernetes.io/name: portolan-gateway
      app.kubernetes.io/instance: portolan
  template:
    metadata:
      labels:
        app.kubernetes.io/name: portolan-gateway
        app.kubernetes.io/instance: portolan
      annotations:
        checksum/bootstrap: c2fe0d8b7b640bb40b7f58a796377950aebba85c44b5dca74af7191ffdbd97da
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 35
      imagePullSecrets: [{"name":"pull"}]
      priorityClassName: "system-cluster-critical"
      nodeSelector: {"kubernetes.io/os":"linux"}
      tolerations: [{"effect":"NoSchedule","key":"dedicated","operator":"Exists"}]
      securityContext:
        fsGroupChangePolicy: "OnRootMismatch"
        runAsNonRoot: true
        seccompProfile: {"type":"RuntimeDefault"}
      containers:
        - name: envoy
          image: envoyproxy/envoy:v1.40.0
          command: [envoy]
          args:
            - --config-path
            - /config/envoy.yaml
            - --config-yaml
            - 'node: {id: "$(POD_NAME)", metadata: {portolan.dev/network-gateway: "$(POD_IP)", portolan.dev/addresses: "$(POD_IPS)", portolan.dev/node: "$(NODE_NAME)"}}'
            - --concurrency
            - "2"
            - --disable-hot-restart
            # How long a cluster that left the topology keeps its open calls.
            - --drain-time-s
            - "20"
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: POD_IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          ports:
            - {name: inbound, containerPort: 15443}
            - {name: health, containerPort: 15021}
            - {name: proxy, containerPort: 3128}
          # The health port opens once Envoy has its configuration, and stays open without a control plane.
          startupProbe: {httpGet: {path: /ready, port: health}, periodSeconds: 1, failureThreshold: 600}
          readinessProbe: {httpGet: {path: /ready, port: health}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 2}
          livenessProbe: {httpGet: {path: /ready, port: health}, timeoutSeconds: 5, failureThreshold: 6}
          lifecycle:
            # The control plane then withdraws this Envoy from clients, and other gateways reconnect.
            preStop:
              exec:
                command:
                  - bash
                  - -c
                  - >-
                    exec 3<>/dev/tcp/127.0.0.1/9901;
                    printf 'POST /healthcheck/fail HTTP/1.1\r\nhost: admin\r\n\r\n' >&3;
                    sleep 30
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: tls, mountPath: /tls, readOnly: true}
            - {name: ca, mountPath: /ca, readOnly: true}
      volumes:
        - name: config
          configMap: {name: portolan-gateway}
        - name: tls
          secret: {secretName: portolan-gateway, defaultMode: 0440}
        - name: ca
          configMap: {name: portolan-cas}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: portolan-gateway
              app.kubernetes.io/instance: portolan
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: portolan-gateway
              app.kubernetes.io/instance: portolan

---
# Source: portolan/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: portolan
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
spec:
  replicas: 3
  serviceName: portolan-nodes
  # Start replicas in parallel, so that one that cannot start does not block the others.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: portolan
      app.kubernetes.io/instance: portolan
  template:
    metadata:
      # Omits the chart version, so that a chart upgrade alone does not restart the Pods.
      labels:
        app.kubernetes.io/name: portolan
        app.kubernetes.io/instance: portolan
        example.com/team: traffic
      annotations:
        kubectl.kubernetes.io/default-container: portolan
        example.com/pod: "yes"
    spec:
      serviceAccountName: portolan
      imagePullSecrets:
        - name: pull
      priorityClassName: system-cluster-critical
      terminationGracePeriodSeconds: 30
      enableServiceLinks: false
      securityContext:
        fsGroupChangePolicy: "OnRootMismatch"
        runAsNonRoot: true
        seccompProfile: {"type":"RuntimeDefault"}
      containers:
        - name: portolan
          image: registry.example.com/portolan:9.9
          imagePullPolicy: Always
          args:
            - serve
            - --cluster=usw2
            - --node=$(POD_NAME)
            # Set even for one replica, so that replicas added later can find the publisher.
            - --nodes=portolan-0=portolan-0.portolan-nodes.portolan.svc:7443,portolan-1=portolan-1.portolan-nodes.portolan.svc:7443,portolan-2=portolan-2.portolan-nodes.portolan.svc:7443
            - --publisher-lease=portolan-publisher
            - --mark-silent-replicas
            - --source=kube
            - --cluster-domain=usw2.internal
            - --watch-pods
            - --watch-gateways
            - --export=declared
            - --write-imports
            - --capacity-estimate=Off
            - --path-health=Observe
            - --writer-lease=portolan
            - --topology=/etc/portolan/topology/topology.yaml
            - --data-dir=/var/lib/portolan
            - --peer-addr=[::]:7443
            - --xds-addr=[::]:7444
            - --metrics-addr=[::]:7481
            - --tls-cert=/etc/portolan/tls/tls.crt
            - --tls-key=/etc/portolan/tls/tls.key
            - --tls-ca=/etc/portolan/ca/ca.crt
            - --xds-client-certs=optional
            - --xds-client-ca=/etc/portolan/client-ca/ca.crt
            - --xds-client-status=namespace
            - --xds-load-reports=bounded
            - --xds-trusted-reporters=spiffe://production/ns/edge/sa/gateway
            - --xds-token-audience=portolan
            - --xds-plaintext-addr=[::]:7445
            - --xds-plaintext-from=10.0.0.0/8,fd00::/8
            - --log=text
            - "--admin-allowed-host=admin.example.com"
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: RUST_LOG
              value: "debug"
            - name: TZ
              value: UTC
          ports:
            - {name: peers, containerPort: 7443}
            - {name: xds, containerPort: 7444}
            - {name: xds-plaintext, containerPort: 7445}
            # Bound to loopback. Only a port-forward reaches it, as used by `portolan -n NAMESPACE …`.
            - {name: admin, containerPort: 7480}
            - {name: metrics, containerPort: 7481}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # Keep serving while clients move to another replica.
            preStop: {sleep: {seconds: 5}}
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            # Mount whole directories: subPath mounts do not receive updates.
            - {name: topology, mountPath: /etc/portolan/topology, readOnly: true}
            - {name: tls, mountPath: /etc/portolan/tls, readOnly: true}
            - {name: ca, mountPath: /etc/portolan/ca, readOnly: true}
            - {name: client-ca, mountPath: /etc/portolan/client-ca, readOnly: true}
            - {name: data, mountPath: /var/lib/portolan}
      volumes:
        - name: topology
          configMap: {name: topology}
        - name: tls
          secret: {secretName: portolan-tls, defaultMode: 0440}
        - name: ca
          configMap: {name: portolan-cas}
        - name: client-ca
          configMap: {name: workload-cas, items: [{"key":"bundle.pem","path":"ca.crt"}]}
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - effect: NoSchedule
          key: dedicated
          operator: Exists
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution: []
      topologySpreadConstraints:
        - labelSelector: {}
          maxSkew: 2
          topologyKey: rack
          whenUnsatisfiable: DoNotSchedule
  # Keep volumes when replicas are removed: replica 0's holds the Raft log.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          app.kubernetes.io/name: portolan
          app.kubernetes.io/instance: portolan
      spec:
        accessModes:
          - ReadWriteOnce
        storageClassName: fast
        resources: {requests: {storage: 5Gi}}

---
# Source: portolan/templates/certificate.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: portolan
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
spec:
  secretName: portolan-tls
  duration: 2160h
  renewBefore: 720h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  # The identity that peers verify.
  uris:
    - spiffe://production/cluster/usw2
  # The names that xDS clients verify.
  dnsNames:
    - portolan
    - portolan.portolan
    - portolan.portolan.svc
    - portolan.portolan.svc.usw2.internal
    - "portolan.usw2.example.com"
  issuerRef:
    name: portolan-ca
    kind: ClusterIssuer
    group: cert-manager.io

---
# Source: portolan/templates/network-gateway.yaml
# It has no DNS names, so no client accepts it from a control plane.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: portolan-gateway
  namespace: portolan
  labels:
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: portolan-gateway
    app.kubernetes.io/version: 0.1.3
    helm.sh/chart: portolan-0.1.3
spec:
  secretName: portolan-gateway
  duration: 2160h
  renewBefore: 720h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  uris:
    - spiffe://production/network-gateway/usw2
  issuerRef:
    group: cert-manager.io
    kind: ClusterIssuer
    name: portolan-ca

---
# Source: portolan/templates/network-gateway.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: portolan-gateway
  namespace: portolan
  labels:
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: portolan-gateway
    app.kubernetes.io/version: 0.1.3
    helm.sh/chart: portolan-0.1.3
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: portolan-gateway
      app.kubernetes.io/instance: portolan
  endpoints:
    - {port: http-metrics, path: /metrics, interval: 30s}

---
# Source: portolan/templates/servicemonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: portolan
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: portolan
      app.kubernetes.io/instance: portolan
      app.kubernetes.io/component: nodes
  endpoints:
    - port: http-metrics
      path: /metrics
      interval: 30s
