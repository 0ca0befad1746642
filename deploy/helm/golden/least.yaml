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

---
# Source: portolan/templates/topology.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: portolan-topology
  namespace: portolan
  labels:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
    app.kubernetes.io/version: "0.1.3"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: portolan-0.1.3
data:
  topology.yaml: |
    # Three clusters in three regions. The same file goes into every cluster:
    #   portolan topology check --strict deploy/examples/topology.yaml
    apiVersion: portolan.dev/v1alpha1
    kind: Topology
    metadata:
      name: production # also the trust domain of the clusters' certificates
    spec:
      regions:
        - name: us-east-1
          zones: [us-east-1a, us-east-1b]
          clusters:
            # The address of each cluster's Service portolan-peers, under a name that every cluster can resolve.
            # TrafficPolicies and Drains in the Kubernetes of a config cluster hold for all: one is enough.
            - {name: use1, network: backbone, controlPlane: {address: portolan.use1.example.com, voter: true, writer: true, config: true}}
        - name: us-west-2
          zones: [us-west-2a, us-west-2b]
          clusters:
            - {name: usw2, network: backbone, controlPlane: {address: portolan.usw2.example.com, voter: true, writer: true}}
        - name: eu-west-1
          zones: [eu-west-1a, eu-west-1b]
          clusters:
            - {name: euw1, network: backbone, controlPlane: {address: portolan.euw1.example.com, voter: true}}
      links:
        - {between: [us-east-1, us-west-2], rtt: 62ms, cost: 2}
        - {between: [us-east-1, eu-west-1], rtt: 76ms, cost: 3}
        - {between: [us-west-2, eu-west-1], rtt: 135ms, cost: 5}
      failover:
        us-east-1: [{region: us-west-2, weight: 70}, {region: eu-west-1, weight: 30}]
        us-west-2: [{region: us-east-1, weight: 80}, {region: eu-west-1, weight: 20}]
        eu-west-1: [{region: us-east-1, weight: 90}, {region: us-west-2, weight: 10}]
    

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
    resources: [services, nodes, namespaces]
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
  # Routes attached to Services, and their status.
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes, grpcroutes]
    verbs: [list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes/status, grpcroutes/status]
    verbs: [patch]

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
    resourceNames: ["portolan-0","portolan-1"]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/status]
    resourceNames: ["portolan-0","portolan-1"]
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
spec:
  type: ClusterIP
  trafficDistribution: PreferSameZone
  selector:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
  ports:
    # A mesh sidecar reads appProtocol before the name, which would mean plaintext gRPC.
    - {name: grpc-xds, port: 7444, targetPort: xds, appProtocol: tls}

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
spec:
  type: LoadBalancer
  selector:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
  ports:
    - name: grpc-peers
      port: 7443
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
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: portolan
    app.kubernetes.io/instance: portolan
  ports:
    - {name: grpc-peers, port: 7443, targetPort: peers, appProtocol: tls}
    - {name: http-metrics, port: 7481, targetPort: metrics, appProtocol: http}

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
  replicas: 2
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
      annotations:
        kubectl.kubernetes.io/default-container: portolan
    spec:
      serviceAccountName: portolan
      terminationGracePeriodSeconds: 30
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: "OnRootMismatch"
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {"type":"RuntimeDefault"}
      containers:
        - name: portolan
          image: portolan:0.1.3
          imagePullPolicy: IfNotPresent
          args:
            - serve
            - --cluster=use1
            - --node=$(POD_NAME)
            # Set even for one replica, so that replicas added later can find the publisher.
            - --nodes=portolan-0=portolan-0.portolan-nodes.portolan.svc:7443,portolan-1=portolan-1.portolan-nodes.portolan.svc:7443
            - --publisher-lease=portolan-publisher
            - --mark-silent-replicas
            - --source=kube
            - --writer-lease=portolan
            - --topology=/etc/portolan/topology/topology.yaml
            - --data-dir=/var/lib/portolan
            - --tls-cert=/etc/portolan/tls/tls.crt
            - --tls-key=/etc/portolan/tls/tls.key
            - --tls-ca=/etc/portolan/tls/ca.crt
            - --xds-client-certs=required
            - --xds-token-audience=portolan
            - --log=json
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            - {name: peers, containerPort: 7443}
            - {name: xds, containerPort: 7444}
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
            - {name: data, mountPath: /var/lib/portolan}
      volumes:
        - name: topology
          configMap: {name: portolan-topology}
        - name: tls
          secret: {secretName: portolan-tls, defaultMode: 0440}
      affinity:
        # A preference, because a requirement would leave a Pod Pending where its volume or all free nodes are in one zone.
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: portolan
                    app.kubernetes.io/instance: portolan
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: portolan
                    app.kubernetes.io/instance: portolan
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: portolan
              app.kubernetes.io/instance: portolan
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: portolan
              app.kubernetes.io/instance: portolan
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
        resources: {requests: {storage: 1Gi}}
