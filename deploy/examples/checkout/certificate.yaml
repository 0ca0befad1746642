# Requests the client's certificate from cert-manager. The issuer must use the CA that the control planes trust.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: checkout-client, namespace: shop}
spec:
  secretName: checkout-client-tls
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, client auth]
  # The trust domain is the topology's name.
  uris: [spiffe://production/client/checkout]
  issuerRef: {name: portolan-ca, kind: ClusterIssuer, group: cert-manager.io}
