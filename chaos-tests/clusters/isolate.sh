#!/usr/bin/env bash
# isolate.sh COMMAND…: runs COMMAND in new network, mount, PID, IPC, UTS and cgroup namespaces, with no route out.
# $WORK is an empty directory in memory. Every process, mount and file in there ends with COMMAND.
set -euo pipefail

if [ "${1:-}" = --inside ]; then
  shift
  unset {http,https,grpc,all}_proxy {HTTP,HTTPS,GRPC,ALL}_PROXY "${!PORTOLAN_@}" "${!HELM_@}"
  mount -t tmpfs -o mode=755 work "$WORK"
  mount -t tmpfs -o mode=755 run /run
  # Process IDs repeat across namespaces, so names that contain one must not be shared.
  export TMPDIR=$WORK
  # Only the run's own cgroup is visible, so no container can leave the caller's resource limits.
  umount --recursive --lazy /sys/fs/cgroup
  mount -t cgroup2 cgroup2 /sys/fs/cgroup
  # These kernel settings belong to the whole machine. A kubelet does not start unless it can write some of them, so
  # it gets ordinary files there. They hold the values that it wants, or one kubelet could read while another writes.
  for directory in /proc/sys/{fs,kernel,vm}; do mount --bind --read-only "$directory" "$directory"; done
  for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} kernel/keys/root_max{keys=1000000,bytes=25000000}; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
  done
  ip link set lo up
  # This shell stays process 1, which reaps orphans.
  "$@"
  exit
fi

[ "$(id -u)" -eq 0 ] || { echo "the clusters need root, to create namespaces and run containers" >&2; exit 1; }
for need in unshare:util-linux nsenter:util-linux setpriv:util-linux mount:mount ip:iproute2 nft:nftables \
  openssl:openssl strip:binutils; do
  type -P "${need%:*}" >/dev/null || { echo "${need%:*} is missing: install the package ${need#*:}" >&2; exit 1; }
done
hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET) ||
  { echo "the clusters need a mounted cgroup2 file system" >&2; exit 1; }

WORK=$(mktemp -d -t portolan-clusters.XXXXXX)
export WORK
cgroup="$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/${WORK##*/}"
clean_up() {
  if [ -d "$cgroup" ]; then
    echo 1 >"$cgroup/cgroup.kill"
    while grep -q 'populated 1' "$cgroup/cgroup.events"; do sleep 0.1; done
    find "$cgroup" -depth -type d -delete
  fi
  rmdir "$WORK"
}
trap clean_up EXIT
mkdir "$cgroup"
(
  echo "$BASHPID" >"$cgroup/cgroup.procs"
  exec setpriv --pdeathsig KILL unshare --net --mount --pid --ipc --uts --cgroup --mount-proc --kill-child "$0" --inside "$@"
) &
wait $!
