{{- define "portolan.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 52 | trimSuffix "-" -}}
{{- else -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- if contains $name .Release.Name -}}
{{- .Release.Name | trunc 52 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* The labels that the command line and all selectors match. */ -}}
{{- define "portolan.selectorLabels" -}}
app.kubernetes.io/name: portolan
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "portolan.labels" -}}
{{ include "portolan.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end -}}

{{- define "portolan.serviceAccountName" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "portolan.fullname" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- required "serviceAccount.name: required with serviceAccount.create=false" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{- define "portolan.image" -}}
{{- if .Values.image.digest -}}
{{- printf "%s@%s" .Values.image.repository .Values.image.digest -}}
{{- else -}}
{{- printf "%s:%s" .Values.image.repository (default .Chart.AppVersion .Values.image.tag) -}}
{{- end -}}
{{- end -}}

{{- /* The spec of the StatefulSet that an upgrade replaces, as JSON. */ -}}
{{- define "portolan.running" -}}
{{- (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "portolan.fullname" .)).spec | default dict | toJson -}}
{{- end -}}

{{- /* An upgrade adds no replica by itself: the cluster may have no room or no volume for it. */ -}}
{{- define "portolan.replicas" -}}
{{- if .Values.replicas -}}
{{- int .Values.replicas -}}
{{- else if .Release.IsUpgrade -}}
{{- (include "portolan.running" . | fromJson).replicas | default 1 | int -}}
{{- else -}}
2
{{- end -}}
{{- end -}}

{{- /* Not empty if clients may use service account tokens. An upgrade does not admit more clients by itself. */ -}}
{{- define "portolan.tokens" -}}
{{- if kindIs "bool" .Values.xds.serviceAccountTokens -}}
{{- if .Values.xds.serviceAccountTokens }}true{{ end -}}
{{- else if or (not .Release.IsUpgrade) (contains "--xds-token-audience=" (include "portolan.running" .)) -}}
true
{{- end -}}
{{- end -}}

{{- /* The CA that injected clients trust. Empty if injection is off or the CA is unknown. */ -}}
{{- define "portolan.injectedCa" -}}
{{- $injection := .Values.injection | default dict -}}
{{- $tls := .Values.tls -}}
{{- if and (ne $injection.enabled false) (include "portolan.tokens" .) -}}
{{- if $injection.ca -}}
{{- trim $injection.ca -}}
{{- else if $tls.caConfigMap -}}
{{- lookup "v1" "ConfigMap" .Release.Namespace $tls.caConfigMap | dig "data" "ca.crt" "" | trim -}}
{{- else if $tls.ca -}}
{{- trim $tls.ca -}}
{{- else if not ($tls.csi).driver -}}
{{- lookup "v1" "Secret" .Release.Namespace (include "portolan.tlsSecret" .) | dig "data" "ca.crt" "" | b64dec | trim -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* The API version of MutatingAdmissionPolicy: the chosen one, or the newest that the cluster serves, if any. */ -}}
{{- define "portolan.admissionApi" -}}
{{- $chosen := (.Values.injection).admissionPolicy -}}
{{- if $chosen -}}
{{- if ne $chosen "none" }}admissionregistration.k8s.io/{{ $chosen }}{{ end -}}
{{- else if .Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy" -}}
admissionregistration.k8s.io/v1
{{- else if .Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1beta1/MutatingAdmissionPolicy" -}}
admissionregistration.k8s.io/v1beta1
{{- end -}}
{{- end -}}

{{- /* All replicas with their peer addresses. Every replica gets the same list; replica 0 is the Raft member. */ -}}
{{- define "portolan.nodes" -}}
{{- $name := include "portolan.fullname" . -}}
{{- $nodes := list -}}
{{- range $ordinal := until (include "portolan.replicas" . | int) -}}
{{- $nodes = append $nodes (printf "%s-%d=%s-%d.%s-nodes.%s.svc:7443" $name $ordinal $name $ordinal $name $.Release.Namespace) -}}
{{- end -}}
{{- join "," $nodes -}}
{{- end -}}

{{- /* The host part of a listen address. */ -}}
{{- define "portolan.listen" -}}
{{- $address := default "0.0.0.0" .Values.listenAddress -}}
{{- if contains ":" $address }}[{{ $address }}]{{ else }}{{ $address }}{{ end -}}
{{- end -}}

{{- /* The IP family settings of every Service. */ -}}
{{- define "portolan.families" -}}
{{- with .Values.ipFamilyPolicy }}
ipFamilyPolicy: {{ . }}
{{- end }}
{{- with .Values.ipFamilies }}
ipFamilies: {{ toJson . }}
{{- end }}
{{- end -}}

{{- define "portolan.topologyConfigMap" -}}
{{- default (printf "%s-topology" (include "portolan.fullname" .)) .Values.topology.existingConfigMap -}}
{{- end -}}

{{- define "portolan.tlsSecret" -}}
{{- default (printf "%s-tls" (include "portolan.fullname" .)) .Values.tls.existingSecret -}}
{{- end -}}

{{- /* The topology's name, which is the certificates' trust domain. */ -}}
{{- define "portolan.trustDomain" -}}
{{- $written := "" -}}
{{- if .Values.topology.content -}}
{{- $written = dig "metadata" "name" "" (fromYaml .Values.topology.content) -}}
{{- end -}}
{{- required "topology.trustDomain: set it to the topology's metadata.name, which cert-manager's certificate needs" (default $written .Values.topology.trustDomain) -}}
{{- end -}}

{{- /* Rejects values that would install but fail to start. The program validates the rest. */ -}}
{{- define "portolan.check" -}}
{{- $topology := .Values.topology -}}
{{- if not .Values.cluster -}}
{{- fail "cluster: set it to this cluster's name in the topology, such as --set cluster=use1-a" -}}
{{- end -}}
{{- if and $topology.content $topology.existingConfigMap -}}
{{- fail "topology: set content or existingConfigMap, not both" -}}
{{- end -}}
{{- if not (or $topology.content $topology.existingConfigMap) -}}
{{- fail "topology: set it with --set-file topology.content=topology.yaml, or topology.existingConfigMap" -}}
{{- end -}}
{{- if $topology.content -}}
{{- $parsed := fromYaml $topology.content -}}
{{- if hasKey $parsed "Error" -}}
{{- fail (printf "topology.content: %s; `portolan topology check FILE` shows the position" $parsed.Error) -}}
{{- end -}}
{{- $names := list -}}
{{- range dig "spec" "regions" list $parsed -}}
{{- range dig "clusters" list . -}}
{{- $names = append $names (dig "name" "" .) -}}
{{- end -}}
{{- end -}}
{{- if not (has .Values.cluster $names) -}}
{{- fail (printf "cluster: the topology has no cluster `%s`; expected one of %s" .Values.cluster (join ", " $names)) -}}
{{- end -}}
{{- end -}}
{{- if and .Values.tls.existingSecret .Values.tls.certManager.enabled -}}
{{- fail "tls: set existingSecret or certManager.enabled, not both" -}}
{{- end -}}
{{- $tls := .Values.tls -}}
{{- $sources := compact (list $tls.existingSecret $tls.certManager.enabled (or $tls.cert $tls.key) ($tls.csi).driver) -}}
{{- if not $sources -}}
{{- fail "tls: set existingSecret, or certManager.enabled with its issuerRef.name, or cert, key and ca, or csi.driver" -}}
{{- end -}}
{{- if gt (len $sources) 1 -}}
{{- fail "tls: set only one of existingSecret, certManager.enabled, cert and csi.driver" -}}
{{- end -}}
{{- if and (or $tls.cert $tls.key $tls.ca) (not (and $tls.cert $tls.key (or $tls.ca $tls.caConfigMap))) -}}
{{- fail "tls: set cert, key and ca together, with --set-file tls.cert=FILE,tls.key=FILE,tls.ca=FILE" -}}
{{- end -}}
{{- if and ($tls.clientCa).configMap ($tls.clientCa).secret -}}
{{- fail "tls.clientCa: set configMap or secret, not both" -}}
{{- end -}}
{{- range $value, $pem := dict "tls.cert" $tls.cert "tls.key" $tls.key "tls.ca" $tls.ca "injection.ca" (.Values.injection).ca -}}
{{- if and $pem (not (contains "-----BEGIN " $pem)) -}}
{{- fail (printf "%s: expected the content of a PEM file; use --set-file %s=FILE" $value $value) -}}
{{- end -}}
{{- end -}}
{{- if contains "PRIVATE KEY" (include "portolan.injectedCa" .) -}}
{{- fail "the CA contains a private key, which injection would copy to every Pod; give only certificates" -}}
{{- end -}}
{{- if and .Values.tls.certManager.enabled (not .Values.tls.certManager.issuerRef.name) -}}
{{- fail "tls.certManager.issuerRef.name: set it to the issuer of this federation's certificates" -}}
{{- end -}}
{{- if not (regexMatch "^([0-9.]*|[0-9a-fA-F:.]*:[0-9a-fA-F:.]*)$" .Values.listenAddress) -}}
{{- fail (printf "listenAddress: `%s` is not an IP address; use `::` for all IPv4 and IPv6 addresses" .Values.listenAddress) -}}
{{- end -}}
{{- if and .Values.xds.plaintext.enabled (not .Values.xds.plaintext.from) -}}
{{- fail "xds.plaintext.from: list the CIDRs that may use the plaintext port, such as 10.0.0.0/8" -}}
{{- end -}}
{{- include "portolan.checkInjection" . -}}
{{- end -}}

{{- /* `helm template` can look nothing up, and nobody reads its notes, so it must not leave injection out silently. */ -}}
{{- define "portolan.checkInjection" -}}
{{- $injection := .Values.injection | default dict -}}
{{- if and (ne $injection.enabled false) (include "portolan.tokens" .) -}}
{{- if not (include "portolan.injectedCa" .) -}}
{{- if or $injection.admissionPolicy (not (lookup "v1" "ConfigMap" .Release.Namespace "")) -}}
{{- fail "injection.ca: the chart cannot read the CA, so no Pod would be injected; add --set-file injection.ca=ca.pem, or --set injection.enabled=false" -}}
{{- end -}}
{{- else if not (or $injection.admissionPolicy (include "portolan.admissionApi" .) (.Capabilities.APIVersions.Has "apps/v1/StatefulSet")) -}}
{{- fail "injection.admissionPolicy: set it to v1 or v1beta1, as `kubectl api-resources` lists MutatingAdmissionPolicy, or to none to use `portolan inject`" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* The options of a Service that other clusters call. Takes the root context and the Service's values. */ -}}
{{- define "portolan.externalService" -}}
{{- $service := last . -}}
type: {{ $service.type }}
{{- with include "portolan.families" (first .) | trim }}
{{ . }}
{{- end }}
{{- if and (ne $service.type "ClusterIP") $service.externalTrafficPolicy }}
externalTrafficPolicy: {{ $service.externalTrafficPolicy }}
{{- end }}
{{- if eq $service.type "LoadBalancer" }}
{{- with $service.loadBalancerClass }}
loadBalancerClass: {{ . }}
{{- end }}
{{- with $service.loadBalancerSourceRanges }}
loadBalancerSourceRanges: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end -}}
