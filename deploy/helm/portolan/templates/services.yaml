{{- $name := include "portolan.fullname" . }}
# For xDS clients. It selects only ready replicas, which have synced their own cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.labels" . | nindent 4 }}
  {{- with .Values.xds.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.xds.service.type }}
  {{- with include "portolan.families" . | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  {{- if and (ne .Values.xds.service.type "ClusterIP") .Values.xds.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ .Values.xds.service.externalTrafficPolicy }}
  {{- end }}
  {{- if ne .Values.xds.service.preferSameZone false }}
  trafficDistribution: {{ semverCompare ">=1.35.0-0" .Capabilities.KubeVersion.Version | ternary "PreferSameZone" "PreferClose" }}
  {{- end }}
  selector: {{- include "portolan.selectorLabels" . | nindent 4 }}
  ports:
    # A mesh sidecar reads appProtocol before the name, which would mean plaintext gRPC.
    - {name: grpc-xds, port: 7444, targetPort: xds, appProtocol: tls}
    {{- if .Values.xds.plaintext.enabled }}
    - {name: grpc-plain, port: 7445, targetPort: xds-plaintext, appProtocol: grpc}
    {{- end }}
---
# For other clusters' control planes. Any replica relays a request to the right one. It selects only ready
# replicas; readiness waits for neither Raft nor another cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.labels" . | nindent 4 }}
  {{- with .Values.peers.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "portolan.externalService" (list . .Values.peers.service) | nindent 2 }}
  selector: {{- include "portolan.selectorLabels" . | nindent 4 }}
  ports:
    - name: grpc-peers
      port: {{ .Values.peers.service.port }}
      targetPort: peers
      appProtocol: tls
      {{- with .Values.peers.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
---
# A DNS name for each replica, and the scrape target for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "portolan.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  {{- with include "portolan.families" . | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  publishNotReadyAddresses: true
  selector: {{- include "portolan.selectorLabels" . | nindent 4 }}
  ports:
    - {name: grpc-peers, port: 7443, targetPort: peers, appProtocol: tls}
    - {name: http-metrics, port: 7481, targetPort: metrics, appProtocol: http}
