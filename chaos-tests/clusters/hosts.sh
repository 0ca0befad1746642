# shellcheck shell=bash
# The machines of the two clusters, and functions that the other scripts share.

# Each host is a set of namespaces on one bridge, and its number is the last byte of its address. A node is named
# ZONE-LETTER. Only the `a` nodes have volumes, so replicas run there, and the `b` nodes are left for clients.
declare -A number=([east-api]=10 [east-1-a]=11 [east-1-b]=12 [east-2-a]=13 [east-2-b]=14 [west-api]=20 [west-1-a]=21)
# shellcheck disable=SC2034 # the other scripts use it
mapfile -t nodes < <(printf '%s\n' "${!number[@]}" | grep -v api | sort)

export PATH="$WORK/bin:$TOOLS/bin:$PATH" KUBECONFIG="$WORK/kubeconfig" KUBECACHEDIR="$WORK/cache"

address() { echo "10.0.0.${number[$1]}"; }
pod_network() { echo "10.1.${number[$1]}.0/24"; }

# on HOST COMMAND…
on() { nsenter --target "$(<"$WORK/$1/pid")" --net --mount --uts "${@:2}"; }

east() { kubectl --context kind-east "$@"; }
west() { kubectl --context kind-west "$@"; }

# The chart's default.
envoy_image() { grep -Eo '\S+/envoy:\S+' "$(dirname "${BASH_SOURCE[0]}")/../../deploy/helm/portolan/values.yaml"; }

# within SECONDS COMMAND…: repeats COMMAND until it succeeds.
within() {
  local deadline=$((SECONDS + $1)) output
  until output=$("${@:2}" 2>&1); do
    if [ "$SECONDS" -ge "$deadline" ]; then
      printf '%s\nno success within %s s: %s\n' "$output" "$1" "${*:2}" >&2
      return 1
    fi
    sleep 0.5
  done
}

# each FUNCTION ARGUMENT…: calls FUNCTION with each argument, concurrently.
each() {
  local argument job jobs=()
  for argument in "${@:2}"; do
    "$1" "$argument" &
    jobs+=($!)
  done
  for job in "${jobs[@]}"; do wait "$job"; done
}

# A silent host keeps running, but every packet to or from it is lost.
# The pause lets the calls of the previous step end, which would otherwise count as its failures.
silence() { sleep 0.2 && ip link set "$1" nomaster; }
reconnect() { ip link set "$1" master lan; }
