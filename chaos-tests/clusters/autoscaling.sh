# shellcheck shell=bash
# West is a standby whose one Pod serves 70 of the 150 calls a second. Portolan is not told that capacity.

: "${check:?}"

start_small_standby() {
  west_flags='--capacity=70, --queue=35' start_load east-1-a
  west -n "$check" scale deployment/echo --replicas 1
}

lose_east() {
  step loss "all of east's backends are killed"
  east -n "$check" scale deployment/echo --replicas 0
  east -n "$check" delete pods --selector app=echo --grace-period 1 --wait=false
}

# Prometheus and the adapter run beside west's API server.
start_external_metrics() {
  local targets kubeconfig="$WORK/west.kubeconfig"
  targets=$(west -n portolan get pods -o 'jsonpath={range .items[*]}"{.status.podIP}:7481",{end}')
  echo "scrape_configs: [{job_name: portolan, scrape_interval: 5s, static_configs: [{targets: [$targets]}]}]" >prometheus.yaml
  on west-api timeout 400 prometheus --config.file "$PWD/prometheus.yaml" --storage.tsdb.path "$WORK/prometheus" \
    >"$REPORT/$check/prometheus.log" 2>&1 3>&- &
  on west-api timeout 400 "$ADAPTER" --config "$PWD/deploy/examples/autoscaling/adapter.yaml" --secure-port 8443 \
    --cert-dir "$WORK/adapter" --prometheus-url http://127.0.0.1:9090 --metrics-relist-interval 10s \
    --{lister,authentication,authorization}-kubeconfig="$kubeconfig" >"$REPORT/$check/adapter.log" 2>&1 3>&- &
  west apply --filename - <<END
apiVersion: v1
kind: Service
metadata: {name: adapter, namespace: default}
spec: {type: ExternalName, externalName: localhost}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.external.metrics.k8s.io}
spec: {group: external.metrics.k8s.io, version: v1beta1, groupPriorityMinimum: 100, versionPriority: 100,
  insecureSkipTLSVerify: true, service: {name: adapter, namespace: default, port: 8443}}
END
}

signal() { west get --raw "/apis/external.metrics.k8s.io/v1beta1/namespaces/$check/portolan_failover_demand"; }

autoscaling() {
  local size=(west -n "$check" get deployment/echo -o 'jsonpath={.status.readyReplicas} {.metadata.generation}') before
  trap 'west delete apiservice v1beta1.external.metrics.k8s.io --ignore-not-found; save_state' EXIT
  start_external_metrics
  start_small_standby
  step standby "west gets an HPA"
  within 120 has '"value":"1[3-6][0-9]([0-9]{3}m)?"' signal
  # Without the five minutes of stabilization, a signal that swings would show.
  { as_echo deploy/examples/autoscaling/hpa.yaml && echo '  behavior: {scaleDown: {stabilizationWindowSeconds: 0}}'; } |
    west apply --filename -
  expect_shares east=100
  within 60 has '^4 ' "${size[@]}"
  before=$("${size[@]}")
  announce verified scaled "west has grown from 1 Pod to 4 without getting calls"

  lose_east
  announce succeed 5
  sleep 60
  [ "$("${size[@]}")" = "$before" ]
  announce verified steady "the failover does not change that number"
}

autoscaling-control() {
  start_small_standby
  sleep 7
  lose_east
  sleep 20
  announce failed 30
}
