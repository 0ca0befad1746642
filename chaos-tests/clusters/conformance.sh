# shellcheck shell=bash
# The check `conformance`: the Gateway API's own suite, on the cluster west.

: "${check:?}"

# start_envoy NAMESPACE NAME POD: runs a Gateway's Envoy, as a user would.
start_envoy() {
  portolan bootstrap envoy --topology topology.yaml --zone west-1 --gateway "$1/$2" --node-id "$3" \
    --server portolan.portolan.svc:7444 --tls-ca /files/ca.pem --tls-cert /files/client.pem --tls-key /files/client-key.pem \
    >"$WORK/envoys/$3.json"
  west create --filename - <<END
apiVersion: v1
kind: Pod
metadata: {name: $3, namespace: $check}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: files, hostPath: {path: "$WORK/envoys"}}]
  containers:
    - name: envoy
      image: $(envoy_image)
      args: [-c, /files/$3.json, --concurrency, "1", --disable-hot-restart]
      volumeMounts: [{name: files, mountPath: /files}]
END
  west -n "$check" wait --for condition=Ready "pod/$3" --timeout 1m || return
  west -n "$1" patch gateway "$2" --subresource status --type merge --patch \
    "status: {addresses: [{value: $(west -n "$check" get pod "$3" -o 'jsonpath={.status.podIP}')}]}"
}

# Reads events of Gateways, and keeps one Envoy running for each. A test may delete its Gateway before that is ready.
provision() {
  local event namespace name uid
  while read -r event namespace name uid; do
    case $event in
      ADDED) start_envoy "$namespace" "$name" "envoy-$uid" || true & ;;
      DELETED) within 10 west -n "$check" delete pod "envoy-$uid" --wait=false || true & ;;
    esac
  done
}

conformance() {
  local out="$REPORT/$check" watch status=0
  mkdir -p "$out"
  install -D -m 644 -t "$WORK/envoys" certs/{ca,client,client-key}.pem
  west apply --server-side --filename "$CONFORMANCE/module/config/crd/standard"
  upgrade west --reuse-values --set source.watchGateways=true
  west apply --filename - <<END
apiVersion: v1
kind: Namespace
metadata: {name: $check, labels: {suite: load}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: portolan}
spec: {controllerName: portolan.dev/gateway}
END
  # The suite selects its tests by the features that the class publishes.
  within 60 has GRPCRoute west get gatewayclass portolan -o 'jsonpath={.status.supportedFeatures}'
  kubectl --context kind-west get gateways --all-namespaces --watch --output-watch-events \
    -o 'jsonpath={.type} {.object.metadata.namespace} {.object.metadata.name} {.object.metadata.uid}{"\n"}' > >(provision) &
  watch=$!
  KUBECONFIG="$WORK/west.kubeconfig" on west-api "$CONFORMANCE/suite" -test.v -test.timeout 8m --gateway-class portolan \
    --conformance-profiles GATEWAY-HTTP,GATEWAY-GRPC --report-output "$out/conformance.yaml" \
    --organization portolan --project portolan --url https://portolan.dev --contact none \
    --version "$(portolan --version | cut -d ' ' -f 2)" >"$out/suite.log" 2>&1 || status=$?
  kill "$watch"
  [ "$status" -eq 0 ] || { grep -e '--- FAIL' "$out/suite.log"; return 1; }
  [ "$(grep -c 'result: success' "$out/conformance.yaml")" -eq 2 ]
  announce verified core "$(awk '$1 == "Passed:" { n = $2 } $1 == "name:" { printf "%s: %s passed; ", $2, n }' "$out/conformance.yaml")none failed"
}
