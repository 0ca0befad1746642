#!/usr/bin/env bash
# Unpacks Kubernetes, Helm, a container runtime and buildah into the cache, once, and prints their directory.
set -euo pipefail

conda=(kubernetes-{server,node,client}"=1.34" kubernetes-helm=4 coredns buildah)
debian=(containerd runc containernetworking-plugins etcd-server busybox-static netavark)

recipe=$(echo "${conda[*]} ${debian[*]}" | sha256sum | cut -c1-16)
tools="${XDG_CACHE_HOME:-$HOME/.cache}/portolan-ci/clusters-$recipe"
mkdir -p "$(dirname "$tools")"
exec 9>"$tools.lock"
flock 9
if [ ! -e "$tools/complete" ]; then
  for program in micromamba apt-get; do
    type -P "$program" >/dev/null || { echo "$program is missing: it downloads Kubernetes and its runtime" >&2; exit 1; }
  done
  echo "installing Kubernetes into $tools, once" >&2
  rm -rf "$tools"
  mkdir -p "$tools/packages"
  micromamba create --quiet --yes --prefix "$tools/conda" --override-channels --channel conda-forge "${conda[@]}" >&2
  (cd "$tools/packages" && apt-get download -qq "${debian[@]}" >&2)
  for package in "$tools"/packages/*.deb; do dpkg --extract "$package" "$tools/debian"; done
  rm -r "$tools/packages"
  # Only these go into PATH: the conda environment also has its own versions of common programs.
  mkdir "$tools/bin"
  ln -s "$tools"/conda/bin/{kube*,helm,coredns,buildah} "$tools/bin"
  find "$tools/debian" -type f -path '*bin/*' -exec ln -s {} "$tools/bin" \;
  touch "$tools/complete"
fi
echo "$tools"
