# shellcheck shell=bash
# The check `networks`: the two clusters without a route between their pods, and with the chart's network gateway.

: "${check:?}"

# pod_routes add|delete: the routes between the clusters' pods. Without them, a pod reaches the other cluster's nodes
# from its own node's address.
pod_routes() {
  local host other
  # shellcheck disable=SC2154 # from hosts.sh
  for host in "${!number[@]}"; do
    on "$host" nft 'add table ip border; delete table ip border; add table ip border'
    on "$host" nft 'add chain ip border out { type nat hook postrouting priority 90; }'
    for other in "${!number[@]}"; do
      [ "${other%%-*}" != "${host%%-*}" ] || continue
      on "$host" ip route "$1" "$(pod_network "$other")" via "$(address "$other")"
      [ "$1" = add ] || on "$host" nft add rule ip border out ip daddr "$(address "$other")" masquerade
    done
  done
}

# west_subnet SUBNET FIRST: the addresses of west's new pods.
west_subnet() {
  sed -Ei "s|\"subnet\".*\"routes\"|\"subnet\": \"$1\", \"rangeStart\": \"$2\", \"routes\"|" "$WORK/west-1-a/cni/pods.conflist"
}

restore_west_subnet() { west_subnet "$(pod_network west-1-a)" "$(pod_network west-1-a | sed 's|0/24|2|')"; }

backend_addresses() { "$1" -n "$check" get pods --selector app=echo -o 'jsonpath={range .items[*]}{.status.podIP}{"\n"}{end}' | sort -V; }

enable_gateway() {
  "$1" -n portolan create secret generic gateway \
    --from-file "tls.crt=gateway-certs/$1.gateway.pem,tls.key=gateway-certs/$1.gateway-key.pem,ca.crt=certs/ca.pem"
  upgrade "$1" --reuse-values --set-file topology.content=networks.yaml --values - <<END
networkGateway: {enabled: true, existingSecret: gateway, proxy: true, drainSeconds: 8, service: {type: NodePort, nodePort: 30444}}
END
}

disable_gateway() {
  "$1" delete namespace "$check"
  upgrade "$1" --reuse-values --set networkGateway.enabled=false --set-file topology.content=topology.yaml
  refresh_volumes "$1"
}

# A kubelet updates a Pod's volumes at once when the Pod changes.
refresh_volumes() { "$1" -n portolan annotate pods --all --overwrite "refreshed=$SECONDS"; }

restart_gateway() {
  "$1" -n portolan rollout restart deployment/portolan-gateway
  "$1" -n portolan rollout status deployment/portolan-gateway --timeout 2m
}

# Prints three counts for 10 s on west's node: the packets to and from east, those of them that have a backend's reply in
# plain text, and the packets inside the node that have one.
capture() {
  on west-1-a "$GRPCIO/venv/bin/python" - <<END
import socket, time
packets = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(3))
api, counts, end = socket.inet_aton("$(address west-api)"), [0, 0, 0], time.monotonic() + 10
while time.monotonic() < end:
    data, (device, *_) = packets.recvfrom(1 << 16)
    crosses, is_plain = device == "eth0" and api not in data[12:20], b"west-1-a" in data or b"HTTP/" in data
    counts = [a + b for a, b in zip(counts, [crosses, crosses and is_plain, device != "eth0" and is_plain])]
print(*counts)
END
}

networks() {
  local pod crossing plain inside
  trap 'save_state; restore_west_subnet; each disable_gateway east west; pod_routes add' EXIT
  pod_routes delete
  awk '/controlPlane:/ { split($3, address, /[":]/)
    printf "          network: net%d\n          gateways: [\"%s:30444\"]\n", ++count, address[2] } 1' topology.yaml >networks.yaml
  install -D -m 600 -t gateway-certs certs/{ca,ca-key}.pem
  portolan certs dev gateway-certs --topology networks.yaml --network-gateways
  each enable_gateway east west
  each refresh_volumes east west
  backends east east-1-a
  east -n "$check" rollout status deployment/echo --timeout 90s
  west_subnet "$(pod_network east-1-a)" "$(backend_addresses east | sed -n 1p)"
  start_load east-1-a
  restore_west_subnet
  [ "$(backend_addresses east | sed -n 1p)" = "$(backend_addresses west | sed -n 1p)" ]
  announce verified overlap "both clusters have a backend at $(backend_addresses west | sed -n 1p)"
  for pod in portolan-{0,1}; do
    within 90 has '"gateway"' portolan explain "echo.$check" --from east-1 --context kind-east --pod "$pod" -o json
  done
  if has portolan-proxy portolan services --context kind-east; then return 1; fi

  step zero "scale east's backends to 0"
  announce succeed 0
  east -n "$check" scale deployment/echo --replicas 0
  east -n "$check" wait --for delete pod --selector app=echo --timeout 1m
  step failed-over "east has no backends"
  expect_shares west=100
  read -r crossing plain inside < <(capture)
  ((crossing > 1000 && plain == 0 && inside > 1000))
  announce verified encrypted "$plain of $crossing packets between the networks have plain text, and $inside inside west do"
  on east-1-b curl --silent --show-error --max-time 5 --http2-prior-knowledge --dump-header "$PWD/proxied" --header "host: echo.$check" \
    --header 'content-type: application/grpc' --data '' "$(east -n portolan get service portolan-proxy -o 'jsonpath={.spec.clusterIP}'):3128/none"
  grep 'grpc-status: 12' proxied
  announce verified proxy "a backend in west answers a request to east's forward proxy"

  step gateways "restart the gateways of both clusters"
  announce succeed 0
  each restart_gateway east west
  sleep 10
  step replicas "restart east's replicas"
  announce succeed 0
  east -n portolan rollout restart statefulset/portolan
  replicas_ready east
  sleep 5
  step end "the check is over, and its Pods are deleted"
}
