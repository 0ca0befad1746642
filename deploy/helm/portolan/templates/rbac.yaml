{{- $name := include "portolan.fullname" . }}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "portolan.serviceAccountName" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- if .Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-{{ .Release.Namespace }}
  labels: {{- include "portolan.labels" . | nindent 4 }}
rules:
  # Service discovery.
  - apiGroups: [""]
    resources: [services, nodes, namespaces{{ if .Values.source.watchPods }}, pods{{ end }}]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  {{- if include "portolan.tokens" . }}
  # Verify the service account tokens of xDS clients.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  - nonResourceURLs: [/openid/v1/jwks]
    verbs: [get]
  {{- end }}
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
  {{- if .Values.source.writeImports }}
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
  {{- end }}
  # Routes attached to Services, and their status.
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes, grpcroutes]
    verbs: [list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes/status, grpcroutes/status]
    verbs: [patch]
  {{- if .Values.source.watchGateways }}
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
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-{{ .Release.Namespace }}
  labels: {{- include "portolan.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}-{{ .Release.Namespace }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "portolan.serviceAccountName" . }}, namespace: {{ .Release.Namespace }}}
---
# Leader election: selects the replica that publishes cluster state and writes objects.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ $name }}, {{ $name }}-publisher]
    verbs: [get, update]
  # RBAC cannot restrict create by resource name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  {{- $pods := list }}
  {{- range until (include "portolan.replicas" . | int) }}
  {{- $pods = append $pods (printf "%s-%d" $name .) }}
  {{- end }}
  {{- if and (gt (len $pods) 1) (ne .Values.markSilentReplicas false) }}
  # Mark a silent replica as not ready.
  - apiGroups: [""]
    resources: [pods]
    resourceNames: {{ toJson $pods }}
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/status]
    resourceNames: {{ toJson $pods }}
    verbs: [patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "portolan.serviceAccountName" . }}, namespace: {{ .Release.Namespace }}}
{{- if .Values.rbac.aggregate }}
---
# Users who can edit a namespace can write its TrafficPolicies, and users who can view it can read them. Drains are
# excluded because they affect whole zones and regions.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-{{ .Release.Namespace }}-edit
  labels:
    {{- include "portolan.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [portolan.dev]
    resources: [trafficpolicies]
    verbs: [create, update, patch, delete, deletecollection]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-{{ .Release.Namespace }}-view
  labels:
    {{- include "portolan.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [portolan.dev]
    resources: [trafficpolicies]
    verbs: [get, list, watch]
{{- end }}
{{- end }}
