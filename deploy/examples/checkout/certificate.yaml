# Only for a client that cannot send a service account token: requests its certificate from the workloads' issuer in
# ../issuers.yaml. The Secret's ca.crt is then not the CA to verify the control plane with.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: checkout-client, namespace: shop}
spec:
  secretName: checkout-client-tls
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, client auth]
  # The trust domain is the topology's name.
  uris: [spiffe://production/client/checkout]
  issuerRef: {name: portolan-workloads, kind: ClusterIssuer, group: cert-manager.io}
