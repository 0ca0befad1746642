apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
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
        description: Takes a region, cluster or zone out of service, and restores it afterwards.
        properties:
          spec:
            description: Takes a region, cluster or zone out of service, and restores it afterwards.
            properties:
              endTime:
                description: When the drain ends. By default, it lasts until it is deleted.
                format: date-time
                maxLength: 64
                nullable: true
                type: string
              force:
                description: Whether to accept the drain even if it leaves a service without other endpoints.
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
                maximum: 100.0
                minimum: 1.0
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
                description: The time over which traffic returns after the drain ends. Defaults to `10m`.
                maxLength: 32
                minLength: 2
                nullable: true
                pattern: ^([0-9]+h)?([0-9]+m)?([0-9]+s)?([0-9]+ms)?([0-9]+us)?([0-9]+ns)?$
                type: string
              scope:
                description: What to drain. Set exactly one of `region`, `cluster` and `zone`.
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
                    description: >-
                      A zone, in every cluster that spans it. Write `REGION:ZONE` if several regions
                      have a zone of that name.
                    maxLength: 127
                    nullable: true
                    pattern: >-
                      ^([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?:)?[A-Za-z0-9]([-_.A-Za-z0-9]{0,61}[A-Za-z0-9])?$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: "`scope` must set exactly one of `region`, `cluster` and `zone`"
                  rule: "[has(self.region), has(self.cluster), has(self.zone)].filter(given, given).size() == 1"
              services:
                description: The services to drain, each as `NAME.NAMESPACE`. Defaults to all services.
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
            - message: "`endTime` is not after `startTime`"
              rule: "!has(self.startTime) || !has(self.endTime) || timestamp(self.startTime) < timestamp(self.endTime)"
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
              percent:
                description: The percentage of capacity removed so far.
                format: int64
                maximum: 4294967295.0
                minimum: 0.0
                nullable: true
                type: integer
              phase:
                description: "`Pending`, `Ramping`, `Complete`, `Restoring` or `Ended`."
                nullable: true
                type: string
              remainingRequestsPerSecond:
                description: The request rate that clients still send to the drained scope.
                format: int64
                minimum: 0.0
                nullable: true
                type: integer
              revision:
                description: The policy revision of the last change to this object.
                format: int64
                minimum: 0.0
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
