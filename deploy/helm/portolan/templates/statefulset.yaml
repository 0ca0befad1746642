{{- $name := include "portolan.fullname" . }}
{{- $replicas := include "portolan.replicas" . | int }}
{{- $clientCa := .Values.tls.clientCa | default dict }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portolan.labels" . | nindent 4 }}
spec:
  replicas: {{ $replicas }}
  serviceName: {{ $name }}-nodes
  # Start replicas in parallel, so that one that cannot start does not block the others.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "portolan.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      # Omits the chart version, so that a chart upgrade alone does not restart the Pods.
      labels:
        {{- include "portolan.selectorLabels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        kubectl.kubernetes.io/default-container: portolan
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "portolan.serviceAccountName" . }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      enableServiceLinks: false
      securityContext:
        {{- range $key, $value := .Values.podSecurityContext }}
        {{- if not (kindIs "invalid" $value) }}
        {{ $key }}: {{ toJson $value }}
        {{- end }}
        {{- else }}
        {{- /* With --reuse-values from an older chart, the value is missing. */}}
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
        {{- end }}
      containers:
        - name: portolan
          image: {{ include "portolan.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - serve
            - --cluster={{ .Values.cluster }}
            - --node=$(POD_NAME)
            # Set even for one replica, so that replicas added later can find the publisher.
            - --nodes={{ include "portolan.nodes" . }}
            - --publisher-lease={{ $name }}-publisher
            {{- if and (gt $replicas 1) (ne .Values.markSilentReplicas false) }}
            - --mark-silent-replicas
            {{- end }}
            - --source=kube
            {{- if ne (.Values.clusterDomain | default "cluster.local") "cluster.local" }}
            - --cluster-domain={{ .Values.clusterDomain }}
            {{- end }}
            {{- if .Values.source.watchPods }}
            - --watch-pods
            {{- end }}
            {{- if .Values.source.watchGateways }}
            - --watch-gateways
            {{- end }}
            {{- if ne .Values.source.export "all" }}
            - --export={{ .Values.source.export }}
            {{- end }}
            {{- if .Values.source.writeImports }}
            - --write-imports
            {{- end }}
            {{- /* Helm reads an unquoted Off as false. With --reuse-values from an older chart, the keys are missing. */}}
            {{- range $flag, $mode := dict "path-health" .Values.pathHealth "capacity-estimate" .Values.capacityEstimate }}
            {{- if or (has $mode (list "Observe" "Off" false)) (and (eq $flag "path-health") (has $mode (list "Enforce"))) }}
            - --{{ $flag }}={{ $mode | default "Off" }}
            {{- end }}
            {{- end }}
            - --writer-lease={{ $name }}
            - --topology=/etc/portolan/topology/topology.yaml
            - --data-dir=/var/lib/portolan
            {{- if .Values.listenAddress }}
            - --peer-addr={{ include "portolan.listen" . }}:7443
            - --xds-addr={{ include "portolan.listen" . }}:7444
            - --metrics-addr={{ include "portolan.listen" . }}:7481
            {{- end }}
            - --tls-cert=/etc/portolan/tls/tls.crt
            - --tls-key=/etc/portolan/tls/tls.key
            - --tls-ca=/etc/portolan/{{ if .Values.tls.caConfigMap }}ca{{ else }}tls{{ end }}/ca.crt
            - --xds-client-certs={{ .Values.xds.clientCertificates }}
            {{- if or $clientCa.configMap $clientCa.secret }}
            - --xds-client-ca=/etc/portolan/client-ca/ca.crt
            {{- end }}
            {{- if eq .Values.xds.clientStatus "namespace" }}
            - --xds-client-status=namespace
            {{- end }}
            {{- if eq .Values.xds.loadReports "bounded" }}
            - --xds-load-reports=bounded
            {{- with .Values.xds.trustedReporters }}
            - --xds-trusted-reporters={{ join "," . }}
            {{- end }}
            {{- end }}
            {{- if include "portolan.tokens" . }}
            - --xds-token-audience=portolan
            {{- end }}
            {{- if .Values.xds.plaintext.enabled }}
            - --xds-plaintext-addr={{ include "portolan.listen" . }}:7445
            - --xds-plaintext-from={{ join "," .Values.xds.plaintext.from }}
            {{- end }}
            - --log={{ .Values.log.format }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- with .Values.log.filter }}
            - name: RUST_LOG
              value: {{ . | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: peers, containerPort: 7443}
            - {name: xds, containerPort: 7444}
            {{- if .Values.xds.plaintext.enabled }}
            - {name: xds-plaintext, containerPort: 7445}
            {{- end }}
            # Bound to loopback. Only a port-forward reaches it, as used by `portolan -n NAMESPACE …`.
            - {name: admin, containerPort: 7480}
            - {name: metrics, containerPort: 7481}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # Keep serving while clients move to another replica.
            preStop: {sleep: {seconds: 5}}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            # Mount whole directories: subPath mounts do not receive updates.
            - {name: topology, mountPath: /etc/portolan/topology, readOnly: true}
            - {name: tls, mountPath: /etc/portolan/tls, readOnly: true}
            {{- if .Values.tls.caConfigMap }}
            - {name: ca, mountPath: /etc/portolan/ca, readOnly: true}
            {{- end }}
            {{- if or $clientCa.configMap $clientCa.secret }}
            - {name: client-ca, mountPath: /etc/portolan/client-ca, readOnly: true}
            {{- end }}
            - {name: data, mountPath: /var/lib/portolan}
      volumes:
        - name: topology
          configMap: {name: {{ include "portolan.topologyConfigMap" . }}}
        - name: tls
          {{- if (.Values.tls.csi).driver }}
          csi: {{- merge (dict "readOnly" true) .Values.tls.csi | toYaml | nindent 12 }}
          {{- else }}
          secret: {secretName: {{ include "portolan.tlsSecret" . }}, defaultMode: 0440}
          {{- end }}
        {{- with .Values.tls.caConfigMap }}
        - name: ca
          configMap: {name: {{ . }}}
        {{- end }}
        {{- $items := list (dict "key" ($clientCa.key | default "ca.crt") "path" "ca.crt") | toJson }}
        {{- with $clientCa.configMap }}
        - name: client-ca
          configMap: {name: {{ . }}, items: {{ $items }}}
        {{- end }}
        {{- with $clientCa.secret }}
        - name: client-ca
          secret: {secretName: {{ . }}, items: {{ $items }}}
        {{- end }}
        {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (.Values.affinity).podAntiAffinity }}
        # A preference, because a requirement would leave a Pod Pending where its volume or all free nodes are in one zone.
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{- include "portolan.selectorLabels" $ | nindent 20 }}
            {{- end }}
        {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "portolan.selectorLabels" $ | nindent 14 }}
        {{- end }}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  # Keep volumes when replicas are removed: replica 0's holds the Raft log.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {{- include "portolan.selectorLabels" . | nindent 10 }}
      spec:
        accessModes: {{- toYaml .Values.persistence.accessModes | nindent 10 }}
        {{- with .Values.persistence.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.persistence.size }}}}
  {{- end }}
