# A gRPC client of checkout.shop. To use Portolan, it needs only the bootstrap file and an xds:/// target.
# Its certificate is in the Secret checkout-client-tls: apply certificate.yaml, or create the Secret yourself.
apiVersion: v1
kind: ConfigMap
metadata: {name: portolan-bootstrap, namespace: shop}
data:
  # The init container replaces POD, CLUSTER, REGION and ZONE.
  bootstrap.json: |
    {
      "xds_servers": [{
        "server_uri": "portolan.portolan.svc:7444",
        "channel_creds": [{"type": "tls", "config": {
          "ca_certificate_file": "/certs/ca.crt", "certificate_file": "/certs/tls.crt", "private_key_file": "/certs/tls.key"}}],
        "server_features": ["xds_v3", "portolan_accepts_pings"]
      }],
      "node": {"id": "POD", "cluster": "CLUSTER", "locality": {"region": "REGION", "zone": "ZONE"}}
    }
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: checkout-client, namespace: shop}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata: {labels: {app: checkout-client}}
        spec:
          restartPolicy: Never
          securityContext: {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}}
          initContainers:
            - name: bootstrap
              image: busybox:1.37
              command: [sh, -c]
              args:
                - >-
                  sed -e "s/POD/$POD/; s/CLUSTER/$CLUSTER/; s/REGION/$REGION/; s/ZONE/$ZONE/"
                  /template/bootstrap.json > /bootstrap/bootstrap.json
              env:
                - {name: CLUSTER, value: use1} # this cluster's name in the topology
                - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
                # Kubernetes 1.35 and later copy these labels from the node. On older versions, use one manifest per zone.
                - {name: REGION, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/region']"}}}
                - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
              volumeMounts:
                - {name: template, mountPath: /template, readOnly: true}
                - {name: bootstrap, mountPath: /bootstrap}
              securityContext: &restricted
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
          containers:
            - name: client
              image: portolan-example
              imagePullPolicy: IfNotPresent
              command: [/usr/local/bin/call, "xds:///checkout.shop"]
              env: [{name: GRPC_XDS_BOOTSTRAP, value: /bootstrap/bootstrap.json}]
              volumeMounts:
                - {name: bootstrap, mountPath: /bootstrap, readOnly: true}
                - {name: certs, mountPath: /certs, readOnly: true}
              securityContext: *restricted
          volumes:
            - {name: template, configMap: {name: portolan-bootstrap}}
            - {name: bootstrap, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
            - {name: certs, secret: {secretName: checkout-client-tls}}
