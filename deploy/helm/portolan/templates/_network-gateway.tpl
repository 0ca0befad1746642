{{- /* Discovery ignores Services with this name label, so the forward proxy is never exported. */ -}}
{{- define "portolan.gateway.selectorLabels" -}}
app.kubernetes.io/name: portolan-gateway
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "portolan.gateway.labels" -}}
{{- merge (include "portolan.gateway.selectorLabels" . | fromYaml) (include "portolan.labels" . | fromYaml) | toYaml -}}
{{- end -}}

{{- define "portolan.gateway.replicas" -}}
{{- $zones := 3 -}}
{{- range $region := dig "spec" "regions" list (fromYaml .Values.topology.content) -}}
{{- range $region.clusters -}}
{{- if eq .name $.Values.cluster }}{{ $zones = .zones | default $region.zones | default list | len }}{{ end -}}
{{- end -}}
{{- end -}}
{{- .Values.networkGateway.replicas | default (max 2 $zones) -}}
{{- end -}}

{{- /* The equivalent of `portolan bootstrap envoy --network-gateway`. The Pod's arguments add its name and address. */ -}}
{{- define "portolan.gateway.bootstrap" -}}
{{- $host := printf "%s.%s.svc" (include "portolan.fullname" .) .Release.Namespace -}}
{{- $ca := .Values.tls.caConfigMap | empty | ternary "/tls/ca.crt" "/ca/ca.crt" -}}
envoy.yaml: |
  node:
    cluster: {{ quote .Values.cluster }}
    metadata:
      portolan.dev/os: linux
      portolan.dev/tls-cert: /tls/tls.crt
      portolan.dev/tls-key: /tls/tls.key
      portolan.dev/tls-ca: {{ $ca }}
      {{- if .Values.networkGateway.proxy }}
      portolan.dev/proxy-port: "3128"
      {{- end }}
  admin: {address: {socket_address: {address: 127.0.0.1, port_value: 9901}}}
  deferred_stat_options: {enable_deferred_creation_stats: true}
  layered_runtime:
    layers:
      - name: portolan
        static_layer:
          re2.max_program_size.error_level: 1000000
          overload.premature_reset_total_stream_count: 2000000000
  dynamic_resources:
    ads_config: {api_type: DELTA_GRPC, grpc_services: [{envoy_grpc: {cluster_name: portolan}}]}
    cds_config: {ads: {}}
    lds_config: {ads: {}}
  cluster_manager:
    load_stats_config: {api_type: GRPC, grpc_services: [{envoy_grpc: {cluster_name: portolan}}]}
  static_resources:
    clusters:
      - name: portolan
        type: STRICT_DNS
        dns_lookup_family: V4_PREFERRED
        connect_timeout: 1s
        load_assignment:
          cluster_name: portolan
          endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: {{ $host }}, port_value: 7444}}}}]}]
        typed_extension_protocol_options:
          envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
            "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
            explicit_http_config: {http2_protocol_options: {connection_keepalive: {interval: 2s, timeout: 3s}}}
        transport_socket:
          name: envoy.transport_sockets.tls
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
            sni: {{ $host }}
            common_tls_context:
              alpn_protocols: [h2]
              tls_params: {ecdh_curves: [P-256, P-384]}
              tls_certificate_sds_secret_configs: [{name: client, sds_config: {path_config_source: {path: /config/client.yaml}}}]
              validation_context_sds_secret_config: {name: server, sds_config: {path_config_source: {path: /config/server.yaml}}}
      - name: portolan.network/admin
        load_assignment:
          cluster_name: portolan.network/admin
          endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 9901}}}}]}]
client.yaml: |
  resources:
    - "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret
      name: client
      tls_certificate: {certificate_chain: {filename: /tls/tls.crt}, private_key: {filename: /tls/tls.key}}
server.yaml: |
  resources:
    - "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret
      name: server
      validation_context:
        trusted_ca: {filename: {{ $ca }}}
        match_typed_subject_alt_names: [{san_type: DNS, matcher: {exact: {{ $host }}}}]
{{- end -}}
