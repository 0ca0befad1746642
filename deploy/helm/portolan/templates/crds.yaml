{{- /* Not in crds/, which Helm never upgrades. Kept on uninstall, because deleting a CRD deletes its objects. */}}
{{- if .Values.crds.install }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
{{- $crd := $.Files.Get $path | fromYaml }}
{{- $meta := $crd.metadata }}
{{- $_ := set $meta "annotations" (merge (dict "helm.sh/resource-policy" "keep") (default dict $meta.annotations)) }}
{{- $_ := set $meta "labels" (merge (include "portolan.labels" $ | fromYaml) (default dict $meta.labels)) }}
---
{{ toYaml $crd }}
{{- end }}
{{- end }}
