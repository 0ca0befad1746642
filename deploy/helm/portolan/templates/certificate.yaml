{{- if .Values.tls.certManager.enabled }}
{{- $name := include "portolan.fullname" . }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.labels" . | nindent 4 }}
spec:
  secretName: {{ include "portolan.tlsSecret" . }}
  duration: {{ .Values.tls.certManager.duration }}
  renewBefore: {{ .Values.tls.certManager.renewBefore }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  # The identity that peers verify.
  uris:
    - spiffe://{{ include "portolan.trustDomain" . }}/cluster/{{ .Values.cluster }}
  # The names that xDS clients verify.
  dnsNames:
    - {{ $name }}
    - {{ $name }}.{{ .Release.Namespace }}
    - {{ $name }}.{{ .Release.Namespace }}.svc
    - {{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain | default "cluster.local" }}
    {{- range .Values.tls.extraDnsNames }}
    - {{ . | quote }}
    {{- end }}
  issuerRef:
    name: {{ .Values.tls.certManager.issuerRef.name }}
    kind: {{ .Values.tls.certManager.issuerRef.kind }}
    group: {{ .Values.tls.certManager.issuerRef.group }}
{{- else if .Values.tls.cert }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "portolan.tlsSecret" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.labels" . | nindent 4 }}
data:
  tls.crt: {{ b64enc .Values.tls.cert }}
  tls.key: {{ b64enc .Values.tls.key }}
  {{- with .Values.tls.ca }}
  ca.crt: {{ b64enc . }}
  {{- end }}
{{- end }}
