apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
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
            description: Controls how a service's traffic is placed, balanced and retried.
            properties:
              capacity:
                description: The capacity of one ready endpoint of weight 1.
                nullable: true
                properties:
                  concurrentRequests:
                    description: Concurrent requests. Not supported yet.
                    format: int64
                    maximum: 4294967295.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  requestsPerSecond:
                    description: Requests per second.
                    format: double
                    nullable: true
                    type: number
                    x-kubernetes-validations:
                    - message: "`requestsPerSecond` must be more than 0"
                      rule: self > 0.0
                type: object
                x-kubernetes-validations:
                - message: set exactly one of `requestsPerSecond` and `concurrentRequests`
                  rule: has(self.requestsPerSecond) != has(self.concurrentRequests)
              capacityEstimate:
                description: "Whether traffic spills by estimated capacity where none is configured: `Enforce`, `Observe` or `Off`. Defaults to each cluster's setting."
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
                    maximum: 4294967295.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  maxRequests:
                    description: The maximum number of requests that one client has in flight to the service.
                    format: int64
                    maximum: 4294967295.0
                    minimum: 1.0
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
                    description: Settings of `Maglev`. `header` is the request header to hash.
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
                    description: Settings of `RingHash`. `header` is the request header to hash.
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
                    description: Traffic never goes to other regions, even if all of these are down.
                    items:
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 100
                    minItems: 1
                    nullable: true
                    type: array
                  clusterWeights:
                    description: Splits traffic among clusters by weight instead of by tier.
                    items:
                      description: A weighted cluster.
                      properties:
                        cluster:
                          description: The cluster.
                          maxLength: 63
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        weight:
                          description: The weight relative to the other clusters. 0 removes the cluster.
                          format: int64
                          maximum: 4294967295.0
                          minimum: 0.0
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
                        description: How long the locality must be healthy before the ramp starts. Defaults to `30s`.
                        maxLength: 32
                        minLength: 2
                        nullable: true
                        pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                        type: string
                      ramp:
                        description: The time to ramp up to the full share. Defaults to `60s`.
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
                          maximum: 4294967295.0
                          minimum: 0.0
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
                    description: >-
                      The overprovisioning factor, used when demand or capacity is unknown. Defaults
                      to 140.
                    format: int64
                    maximum: 1000.0
                    minimum: 100.0
                    nullable: true
                    type: integer
                  preference:
                    description: Whether to prefer the client's zone, its region or neither. Defaults to `Zone`.
                    enum:
                    - Zone
                    - Region
                    - None
                    nullable: true
                    type: string
                  targetUtilizationPercent:
                    description: Traffic spills to the next tier above this utilization. Defaults to 80.
                    format: int64
                    maximum: 100.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: "`failover` and `clusterWeights` are mutually exclusive: cluster weights replace the failover tiers"
                  rule: "!has(self.failover) || !has(self.clusterWeights)"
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
                    maximum: 4294967295.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  ejectWholeLocality:
                    description: Whether to eject a locality entirely when all of its endpoints fail.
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
                    description: The maximum percentage of a locality's endpoints to eject.
                    format: int64
                    maximum: 100.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              pathHealth:
                description: "Whether traffic moves away from localities that are unreachable, failing or slow: `Enforce`, `Observe` or `Off`. Defaults to each cluster's setting."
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
                    maximum: 10.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  backoff:
                    description: The backoff between attempts.
                    nullable: true
                    properties:
                      base:
                        description: The backoff before the first retry. Defaults to `25ms`.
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
                    maximum: 100.0
                    minimum: 1.0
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
                description: Makes later edits go region by region, and reverts one that does harm.
                nullable: true
                properties:
                  interval:
                    description: "How long each stage lasts: at least 10s, and 5m by default."
                    maxLength: 32
                    minLength: 2
                    nullable: true
                    pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                    type: string
                  regions:
                    description: The regions that come first, in order. The others share the last stage.
                    items:
                      maxLength: 63
                      type: string
                    maxItems: 100
                    minItems: 1
                    nullable: true
                    type: array
                type: object
              stayWithin:
                description: >-
                  Calls never leave the client's cluster, region or boundary. The strictest value
                  of any policy applies.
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
                      description: "`Service`, or `Namespace` for all services in the policy's namespace."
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
                      description: The name of one port of the Service. Defaults to all ports.
                      maxLength: 63
                      minLength: 1
                      nullable: true
                      type: string
                  required:
                  - kind
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: "`sectionName` is only valid for a Service target"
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
                - message: "`timeout` is zero, which would fail every request"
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
                      description: >-
                        The number of the cluster's xDS clients that NACKed their configuration. Absent
                        until the cluster reports it.
                      format: int64
                      maximum: 4294967295.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    name:
                      description: The cluster's name.
                      type: string
                    revision:
                      description: The policy revision that the cluster has applied. Absent until it reports one.
                      format: int64
                      minimum: 0.0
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
                      description: "`True`, `False` or `Unknown`."
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: "The condition type: `Accepted`, `Programmed`, `Drained` or `ResolvedRefs`."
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
                minimum: 0.0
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
