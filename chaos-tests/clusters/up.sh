#!/usr/bin/env bash
# Starts the Kubernetes clusters kind-east and kind-west, inside isolate.sh. Their logs go to $REPORT/hosts.
set -euo pipefail
# shellcheck source=chaos-tests/clusters/hosts.sh
. "$(dirname "$0")/hosts.sh"

[ -z "$(ip route)" ] || { echo "up.sh runs only inside isolate.sh" >&2; exit 1; }
logs="$REPORT/hosts"
rm -rf "$logs"

# start HOST PROGRAM ARGUMENT…
start() { on "$@" </dev/null >"$logs/$1/$2.log" 2>&1 & }

mac() { echo "02:00:00:00:00:${number[$1]}"; }

has_namespaces() { [ "$(cat "/proc/$1/comm")" = sleep ]; }

create_host() {
  local host=$1 other
  mkdir -p "$WORK/$host/lib" "$logs/$host"
  unshare --net --mount --uts sleep infinity </dev/null >/dev/null 2>&1 &
  echo $! >"$WORK/$host/pid"
  within 10 has_namespaces $!
  ip link add "$host" up master lan type veth peer eth0 address "$(mac "$host")" netns $!
  on "$host" sh -e <<END
hostname $host
mount -t tmpfs run /run
mount --bind "$WORK/$host/lib" /var/lib
mount --bind "$logs/$host" /var/log
mount --make-rshared /
echo 1 >/proc/sys/net/ipv4/ip_forward
ip link set lo up
ip link set eth0 up
ip address add $(address "$host")/24 dev eth0
ip route add default via 10.0.0.1
END
  # With permanent neighbors, a silent host causes timeouts, as in a cloud. A failed ARP request would cause quick errors.
  for other in "${!number[@]}"; do
    [ "$other" != "$host" ] || continue
    echo "neighbor add $(address "$other") lladdr $(mac "$other") dev eth0 nud permanent"
    echo "route add $(pod_network "$other") via $(address "$other")"
  done | on "$host" ip -batch -
}

start_api_server() {
  local cluster=$1 host=$1-api
  local directory="$WORK/$host" services="10.${number[$host]}.0" token
  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" >"$directory/tokens.csv"
  local new=(openssl req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256)
  "${new[@]}" -subj "/CN=$cluster" -keyout "$directory/ca.key" -out "$directory/ca.crt"
  "${new[@]}" -subj "/CN=$host" -keyout "$directory/tls.key" -out "$directory/tls.crt" \
    -CA "$directory/ca.crt" -CAkey "$directory/ca.key" -addext basicConstraints=CA:FALSE \
    -addext "subjectAltName=DNS:kubernetes.default.svc,IP:$services.1,IP:$(address "$host")"
  cat >"$WORK/$cluster.kubeconfig" <<END
apiVersion: v1
kind: Config
current-context: kind-$cluster
contexts: [{name: kind-$cluster, context: {cluster: kind-$cluster, user: kind-$cluster}}]
users: [{name: kind-$cluster, user: {token: "$token"}}]
clusters:
  - name: kind-$cluster
    cluster: {server: "https://$(address "$host"):6443", certificate-authority: "$directory/ca.crt"}
END
  start "$host" etcd --data-dir /var/lib/etcd
  start "$host" kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$(address "$host")" \
    --tls-cert-file "$directory/tls.crt" --tls-private-key-file "$directory/tls.key" \
    --token-auth-file "$directory/tokens.csv" --authorization-mode RBAC \
    --service-account-issuer https://kubernetes.default.svc --service-account-key-file "$directory/tls.crt" \
    --service-account-signing-key-file "$directory/tls.key" --service-cluster-ip-range "$services.0/24" \
    --proxy-client-cert-file "$directory/tls.crt" --proxy-client-key-file "$directory/tls.key" \
    --requestheader-client-ca-file "$directory/ca.crt" --requestheader-username-headers X-Remote-User \
    --requestheader-group-headers X-Remote-Group \
    --kubelet-preferred-address-types InternalIP \
    --feature-gates MutatingAdmissionPolicy=true --runtime-config admissionregistration.k8s.io/v1beta1=true
}

start_controllers() {
  local cluster=$1 host=$1-api node index
  local common=(--kubeconfig "$WORK/$cluster.kubeconfig" --secure-port 0 --leader-elect=false)
  within 120 "$cluster" get --raw /readyz
  start "$host" kube-scheduler "${common[@]}"
  start "$host" kube-controller-manager "${common[@]}" --root-ca-file "$WORK/$host/ca.crt" --flex-volume-plugin-dir /run/flex
  {
    cat <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
END
    for node in "${nodes[@]}"; do
      [[ $node == "$cluster"-*-a ]] || continue
      # A volume is used only once.
      for index in {1..8}; do
        mkdir "$WORK/$node/volume-$index"
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: $node-$index}
spec:
  storageClassName: local
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  local: {path: "$WORK/$node/volume-$index"}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$node]}]}]}
END
      done
    done
  } | "$cluster" create -f -
}

start_node() {
  local node=$1 cluster=${1%%-*}
  local directory="$WORK/$node" kubeconfig="$WORK/$cluster.kubeconfig"
  mkdir "$directory/cni"
  cat >"$directory/cni/pods.conflist" <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "$(pod_network "$node")", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
  cat >"$directory/containerd.toml" <<END
version = 2
# It would create /opt/containerd.
disabled_plugins = ["io.containerd.internal.v1.opt"]

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:local"
disable_apparmor = true
disable_cgroup = true
restrict_oom_score_adj = true

[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "$TOOLS/debian/usr/lib/cni"
conf_dir = "$directory/cni"
END
  cat >"$directory/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
clusterDomain: cluster.local
clusterDNS: [$(address "$node")]
resolvConf: ""
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
volumePluginDir: /run/flex
makeIPTablesUtilChains: false
# The machine's memory and disk are not this kubelet's to manage.
cgroupsPerQOS: false
enforceNodeAllocatable: []
evictionHard: {}
failSwapOn: false
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
oomScoreAdj: 0
END
  cat >"$directory/kube-proxy.yaml" <<END
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {kubeconfig: "$kubeconfig"}
mode: nftables
clusterCIDR: 10.1.0.0/16
# Zero leaves the machine's settings unchanged.
conntrack: {maxPerCore: 0, tcpCloseWaitTimeout: 0s, tcpEstablishedTimeout: 0s}
oomScoreAdj: 0
END
  # The TTL and cache of a kubeadm cluster.
  cat >"$directory/Corefile" <<END
. {
  cache 30
  kubernetes cluster.local {
    kubeconfig $kubeconfig kind-$cluster
    ttl 30
  }
}
END
  start "$node" containerd --config "$directory/containerd.toml"
  within 60 on "$node" ctr version
  start "$node" kubelet --config "$directory/kubelet.yaml" --kubeconfig "$kubeconfig" --node-ip "$(address "$node")" \
    --node-labels "topology.kubernetes.io/region=$cluster"
  start "$node" kube-proxy --config "$directory/kube-proxy.yaml"
  start "$node" coredns -conf "$directory/Corefile"
  within 120 "$cluster" wait --for condition=Ready "node/$node" --timeout 10s
  # kube-proxy 1.34 can miss a zone label that its node has when it starts, and then ignores trafficDistribution. It
  # logs this line once it follows changes of the label.
  within 60 grep -q 'Starting node config controller' "$logs/$node/kube-proxy.log"
  "$cluster" label node "$node" "topology.kubernetes.io/zone=${node%-*}"
}

ip link add lan up type bridge
ip address add 10.0.0.1/24 dev lan
each create_host "${!number[@]}"
each start_api_server east west
KUBECONFIG="$WORK/east.kubeconfig:$WORK/west.kubeconfig" kubectl config view --flatten |
  install -m 600 /dev/stdin "$WORK/kubeconfig"
each start_controllers east west
each start_node "${nodes[@]}"
# `topology init` takes a cluster's address from such a node. As with a load balancer, it then outlives any replica's node.
east label node east-1-b node-role.kubernetes.io/control-plane=
