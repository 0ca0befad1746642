# A workload that calls checkout.shop. The label is all that it needs; on a Namespace, it covers every Pod there.
# To make 20 calls: kubectl -n shop exec deployment/frontend -- call xds:///checkout.shop
apiVersion: apps/v1
kind: Deployment
metadata: {name: frontend, namespace: shop}
spec:
  selector: {matchLabels: {app: frontend}}
  template:
    metadata:
      labels:
        app: frontend
        portolan.dev/inject: "true"
    spec:
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: frontend
          image: portolan-example
          imagePullPolicy: IfNotPresent
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
