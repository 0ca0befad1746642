{{- if (.Values.prometheusRule).enabled }}
{{- $runbook := .Values.prometheusRule.runbookUrl | default "docs/monitoring.md" }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "portolan.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "portolan.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- .Files.Get "files/rules.yaml" | replace "docs/monitoring.md" $runbook | trim | nindent 2 }}
{{- end }}
