# shellcheck shell=bash
# The commands of docs/migration.md.

: "${check:?}"

# A Deployment of grpc-go whose Pods each make 100 calls a second to $TARGET, and write the counts to $WORK/calls.
start_frontend() {
  install -d -m 777 "$WORK/calls"
  east apply --filename - <<END
apiVersion: apps/v1
kind: Deployment
metadata: {name: frontend, namespace: $check}
spec:
  minReadySeconds: 3
  selector: {matchLabels: {app: frontend}}
  template:
    metadata: {labels: {app: frontend}}
    spec: {
      nodeName: east-1-b, terminationGracePeriodSeconds: 1,
      containers: [{
        name: client, image: "pause:local", env: [{name: TARGET, value: "dns:///echo.$check.svc.cluster.local:8080"}],
        command: [/bin/sh, -c, 'exec /go/caller --target \$TARGET --rate 100 --timeout 2 >>/calls/counts'],
        $(volumes "go=$GRPC_GO/bin" "calls=$WORK/calls" | sed 's|/calls, readOnly: true|/calls|')}
END
  east -n "$check" rollout status deployment/frontend --timeout 1m
}

# answering REGION: only that region has answered in the last 2 s.
answering() { [ "$(tail -n 20 "$WORK/calls/counts" | grep -Eo 'east|west' | sort -u)" = "$1" ]; }

# stage NAME REGION: runs a stage of the guide, after which REGION answers.
stage() {
  step "$1" "the guide's commands"
  bash -euxo pipefail -c "$(documented "$1" | as_echo)"
  sleep 5
  within 60 answering "$2"
}

subscribed() { for pod in portolan-{0,1}; do portolan clients --context kind-east --pod "$pod" -o json; done; }

migration() {
  cluster_ip='' backends east east-1-a
  backends west west-1-a
  for cluster in east west; do "$cluster" -n "$check" rollout status deployment/echo --timeout 90s; done
  start_frontend
  within 30 answering east
  stage local east
  has "echo.$check.svc.cluster.local" subscribed
  stage failover west
  stage failback east
  stage back east
  if has "echo.$check" subscribed; then return 1; fi
  if grep '"failed":{"' "$WORK/calls/counts"; then return 1; fi
  announce verified calls "none of $(grep -Eo ':[0-9]+' "$WORK/calls/counts" | awk -F: '{ n += $2 } END { print n }') fails"
}

# Issues what cert-manager's CA issuer would: a certificate with its intermediate, and the root beside it.
issue_from_intermediate() {
  openssl req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=portolan -keyout "$1.key" -CA "$1-ca.pem" \
    -CAkey "$1-ca-key.pem" -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth \
    -addext "subjectAltName=URI:spiffe://trial/cluster/$1,DNS:portolan.portolan.svc" | cat - "$1-ca.pem" >"$1.crt"
  "$1" create namespace portolan
  "$1" -n portolan create secret generic portolan-tls --from-file "tls.crt=$1.crt,tls.key=$1.key,ca.crt=root.pem"
}

reinstall() {
  bash -euxo pipefail -c "$(documented uninstall | sed "s/east/$1/g")"
  [ -z "$("$1" get crds,clusterroles,mutatingadmissionpolicies -o name | sed -n /portolan/p)" ]
  issue_from_intermediate "$1"
  bash -euxo pipefail -c "$(documented template | sed "s/east/$1/g")"
  replicas_ready "$1"
}

gitops() {
  bash -euxo pipefail -c "$(documented intermediates | sed 's/use1 usw2 euw1/east west/')"
  { cat deploy/examples/trial.yaml && echo 'tls: {existingSecret: portolan-tls}'; } >values.yaml
  each reinstall east west
  start_load "$(node_of portolan-0)"
  step zero "scale east's backends to 0"
  announce succeed 0
  east -n "$check" scale deployment/echo --replicas 0
  east -n "$check" wait --for delete pod --selector app=echo --timeout 1m
  sleep 5
}
