#!/usr/bin/env bash
# Builds prometheus-adapter into the cache, once, and prints its path.
set -euo pipefail

type -P prometheus >/dev/null || { echo "prometheus is missing: install the package prometheus" >&2; exit 1; }
version=v0.12.0
module=$("$(dirname "$0")/../apiserver/definitions.sh" "sigs.k8s.io/prometheus-adapter@$version" .)
built="${XDG_CACHE_HOME:-$HOME/.cache}/portolan-ci/prometheus-adapter-$version"
if [ ! -x "$built" ]; then
  echo "building prometheus-adapter, once" >&2
  # Without optimization, the build is much shorter.
  go -C "$module" build -gcflags 'all=-N -l' -ldflags '-s -w' -o "$built.$$" ./cmd/adapter
  mv "$built.$$" "$built"
fi
echo "$built"
