{{- if .Values.networkPolicy.enabled }}
# Ingress only: a control plane connects to the API server, its peers, and the endpoints and gateways of other clusters.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "portolan.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "portolan.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: peers}]
      {{- with .Values.networkPolicy.peersFrom }}
      from:
        # Always allow this cluster's replicas.
        - podSelector:
            matchLabels: {{- include "portolan.selectorLabels" $ | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports:
        - {port: xds}
        {{- if .Values.xds.plaintext.enabled }}
        - {port: xds-plaintext}
        {{- end }}
      {{- with .Values.networkPolicy.xdsFrom }}
      from: {{- toYaml . | nindent 8 }}
        {{- if ($.Values.networkGateway).enabled }}
        - podSelector:
            matchLabels: {{- include "portolan.gateway.selectorLabels" $ | nindent 14 }}
        {{- end }}
      {{- end }}
    - ports: [{port: metrics}]
      {{- with .Values.networkPolicy.metricsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
