# Only the required values.
cluster: use1
tls: {existingSecret: portolan-tls}
