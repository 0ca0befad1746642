{{- $ca := include "portolan.injectedCa" . }}
{{- if $ca }}
{{- $name := include "portolan.fullname" . }}
{{- $server := printf "%s.%s.svc:7444" $name .Release.Namespace }}
# What `portolan inject` reads.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-injection
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "portolan.labels" . | nindent 4 }}
    app.kubernetes.io/component: injection
data:
  server: {{ $server }}
  ca.crt: {{ printf "%s\n" $ca | toJson }}
{{- with include "portolan.admissionApi" . }}
{{- $directory := "/var/run/secrets/portolan.dev" }}
{{- $bootstrap := dict
  "xds_servers" (list (dict
    "server_uri" $server
    "channel_creds" (list (dict "type" "tls" "config" (dict "ca_certificate_file" (print $directory "/ca.crt"))))
    "call_creds" (list (dict "type" "jwt_token_file" "config" (dict "jwt_token_file" (print $directory "/token"))))
    "server_features" (list "xds_v3" "portolan_accepts_pings")))
  "node" (dict "id" "$(PORTOLAN_POD_NAME).$(PORTOLAN_POD_NAMESPACE)" "metadata" (dict "portolan.dev/namespace" "$(PORTOLAN_POD_NAMESPACE)" "portolan.dev/node" "$(PORTOLAN_NODE_NAME)"))
  "server_listener_resource_name_template" "grpc/server?xds.resource.listening_address=%s" }}
{{- /* Whether the container `c` has neither a bootstrap of its own nor a mount in the way. */}}
{{- $needs := print
  "!c.?env.orValue([]).exists(e, e.name in ['GRPC_XDS_BOOTSTRAP', 'GRPC_XDS_BOOTSTRAP_CONFIG'])"
  " && !c.?volumeMounts.orValue([]).exists(m, m.mountPath == '" $directory "')" }}
---
# Gives a labeled Pod the same bootstrap, CA and token as `portolan inject`. It runs in the API server and needs no
# control plane.
apiVersion: {{ . }}
kind: MutatingAdmissionPolicy
metadata:
  name: {{ $name }}-{{ $.Release.Namespace }}
  labels: {{- include "portolan.labels" $ | nindent 4 }}
spec:
  failurePolicy: Ignore
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
  matchConditions:
    - name: not-injected
      expression: "!object.spec.?volumes.orValue([]).exists(v, v.name == 'portolan-xds')"
    # The mirror of a static Pod may not refer to a service account.
    - name: not-a-mirror
      expression: "!('kubernetes.io/config.mirror' in object.metadata.?annotations.orValue({}))"
    - name: has-a-client
      expression: >-
        object.spec.containers.exists(c, {{ $needs }})
        || object.spec.?initContainers.orValue([]).exists(c, {{ $needs }})
  variables:
    - name: containers
      expression: >-
        {{- range $list := list "containers" "initContainers" }}
        object.spec.?{{ $list }}.orValue([]).transformList(i, c, {{ $needs }},
        {'path': dyn('/spec/{{ $list }}/' + string(i)), 'spec': dyn(c)}){{ if eq $list "containers" }} +{{ end }}
        {{- end }}
    - name: ca
      expression: {{ printf "%s\n" $ca | toJson | toJson }}
    - name: bootstrap
      expression: {{ toJson $bootstrap | toJson | toJson }}
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          (has(object.metadata.annotations) ? [] : [JSONPatch{op: 'add', path: '/metadata/annotations', value: {}}])
          + (has(object.spec.volumes) ? [] : [JSONPatch{op: 'add', path: '/spec/volumes', value: []}])
          + [JSONPatch{op: 'add', path: '/metadata/annotations/portolan.dev~1ca', value: variables.ca},
          JSONPatch{op: 'add', path: '/spec/volumes/-', value: {'name': dyn('portolan-xds'), 'projected': dyn({'sources': [
          dyn({'serviceAccountToken': {'path': dyn('token'), 'audience': dyn('portolan'), 'expirationSeconds': dyn(86400)}}),
          dyn({'downwardAPI': {'items': [{'path': dyn('ca.crt'), 'fieldRef': dyn({'fieldPath': "metadata.annotations['portolan.dev/ca']"})}]}})]})}}]
          {{- range $list := list "env" "volumeMounts" }}
          + variables.containers.filter(c, !has(c.spec.{{ $list }})).map(c, JSONPatch{op: 'add', path: string(c.path) + '/{{ $list }}', value: []})
          {{- end }}
          + variables.containers.map(c, JSONPatch{op: 'add', path: string(c.path) + '/volumeMounts/-',
          value: {'name': dyn('portolan-xds'), 'mountPath': dyn('{{ $directory }}'), 'readOnly': dyn(true)}})
          {{- range list
            (list "PORTOLAN_POD_NAME" "valueFrom" "{'fieldRef': {'fieldPath': 'metadata.name'}}")
            (list "PORTOLAN_POD_NAMESPACE" "valueFrom" "{'fieldRef': {'fieldPath': 'metadata.namespace'}}")
            (list "PORTOLAN_NODE_NAME" "valueFrom" "{'fieldRef': {'fieldPath': 'spec.nodeName'}}")
            (list "GRPC_EXPERIMENTAL_XDS_BOOTSTRAP_CALL_CREDS" "value" "'true'")
            (list "GRPC_XDS_ENDPOINT_HASH_KEY_BACKWARD_COMPAT" "value" "'false'")
            (list "GRPC_XDS_BOOTSTRAP_CONFIG" "value" "variables.bootstrap") }}
          + variables.containers.filter(c, !c.spec.?env.orValue([]).exists(e, e.name == '{{ first . }}'))
          .map(c, JSONPatch{op: 'add', path: string(c.path) + '/env/-', value: {'name': dyn('{{ first . }}'), '{{ index . 1 }}': dyn({{ last . }})}})
          {{- end }}
{{- $api := . }}
{{- range $labeled := list "namespace" "pod" }}
---
apiVersion: {{ $api }}
kind: MutatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-{{ $.Release.Namespace }}-{{ $labeled }}
  labels: {{- include "portolan.labels" $ | nindent 4 }}
spec:
  policyName: {{ $name }}-{{ $.Release.Namespace }}
  matchResources:
    {{- if eq $labeled "namespace" }}
    namespaceSelector: {matchLabels: {portolan.dev/inject: "true"}}
    objectSelector: {matchExpressions: [{key: portolan.dev/inject, operator: NotIn, values: ["false"]}]}
    {{- else }}
    objectSelector: {matchLabels: {portolan.dev/inject: "true"}}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
