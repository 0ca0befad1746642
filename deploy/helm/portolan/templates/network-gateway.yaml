{{- if (.Values.networkGateway).enabled }}
{{- $gateway := .Values.networkGateway }}
{{- $name := printf "%s-gateway" (include "portolan.fullname" .) }}
{{- if not ($gateway.drainSeconds) }}
{{- fail "networkGateway: its defaults are missing; use --reset-then-reuse-values instead of --reuse-values" }}
{{- end }}
{{- if not $gateway.existingSecret }}
{{- if not .Values.tls.certManager.enabled }}
{{- fail "networkGateway.existingSecret: required without tls.certManager; docs/networks.md shows how to create it" }}
{{- end }}
# It has no DNS names, so no client accepts it from a control plane.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.gateway.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}
  duration: {{ .Values.tls.certManager.duration }}
  renewBefore: {{ .Values.tls.certManager.renewBefore }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  uris:
    - spiffe://{{ include "portolan.trustDomain" . }}/network-gateway/{{ .Values.cluster }}
  issuerRef: {{- toYaml .Values.tls.certManager.issuerRef | nindent 4 }}
---
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.gateway.labels" . | nindent 4 }}
data: {{- include "portolan.gateway.bootstrap" . | nindent 2 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.gateway.labels" . | nindent 4 }}
spec:
  replicas: {{ include "portolan.gateway.replicas" . }}
  # Clients and load balancers must have a new Pod before an old one stops.
  minReadySeconds: 10
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {{- include "portolan.gateway.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "portolan.gateway.selectorLabels" . | nindent 8 }}
      annotations:
        checksum/bootstrap: {{ include "portolan.gateway.bootstrap" . | sha256sum }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add $gateway.drainSeconds 5 }}
      {{- range $key := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      securityContext:
        {{- range $key, $value := .Values.podSecurityContext }}
        {{- if not (kindIs "invalid" $value) }}
        {{ $key }}: {{ toJson $value }}
        {{- end }}
        {{- end }}
      containers:
        - name: envoy
          image: {{ $gateway.image }}
          command: [envoy]
          args:
            - --config-path
            - /config/envoy.yaml
            - --config-yaml
            - 'node: {id: "$(POD_NAME)", metadata: {portolan.dev/network-gateway: "$(POD_IP)", portolan.dev/addresses: "$(POD_IPS)", portolan.dev/node: "$(NODE_NAME)"}}'
            - --concurrency
            - {{ quote $gateway.concurrency }}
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
            {{- if $gateway.proxy }}
            - {name: proxy, containerPort: 3128}
            {{- end }}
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
                    sleep {{ $gateway.drainSeconds }}
          resources: {{- toYaml $gateway.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- if .Values.tls.caConfigMap }}
            - {name: ca, mountPath: /ca, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: tls
          secret: {secretName: {{ $gateway.existingSecret | default $name }}, defaultMode: 0440}
        {{- with .Values.tls.caConfigMap }}
        - name: ca
          configMap: {name: {{ . }}}
        {{- end }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: {{- include "portolan.gateway.selectorLabels" $ | nindent 14 }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.gateway.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "portolan.gateway.selectorLabels" . | nindent 6 }}
---
# For other clusters' gateways. This cluster's clients call the Pods directly.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.gateway.labels" . | nindent 4 }}
  {{- with $gateway.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "portolan.externalService" (list . $gateway.service) | nindent 2 }}
  selector: {{- include "portolan.gateway.selectorLabels" . | nindent 4 }}
  ports:
    - name: inbound
      port: {{ $gateway.service.port }}
      targetPort: inbound
      appProtocol: tls
      {{- with $gateway.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
{{- if .Values.serviceMonitor.enabled }}
---
# The scrape target for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "portolan.fullname" . }}-envoys
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.gateway.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "portolan.gateway.selectorLabels" . | nindent 4 }}
  ports:
    - {name: http-metrics, port: 15021, targetPort: health, appProtocol: http}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- merge (dict) (.Values.serviceMonitor.labels | default dict) (include "portolan.gateway.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "portolan.gateway.selectorLabels" . | nindent 6 }}
  endpoints:
    - {port: http-metrics, path: /metrics, interval: {{ .Values.serviceMonitor.interval }}}
{{- end }}
{{- if $gateway.proxy }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "portolan.fullname" . }}-proxy
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.gateway.labels" . | nindent 4 }}
spec:
  {{- with include "portolan.families" . | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  trafficDistribution: {{ semverCompare ">=1.35.0-0" .Capabilities.KubeVersion.Version | ternary "PreferSameZone" "PreferClose" }}
  selector: {{- include "portolan.gateway.selectorLabels" . | nindent 4 }}
  ports:
    - {name: proxy, port: 3128, targetPort: proxy}
{{- end }}
{{- end }}
