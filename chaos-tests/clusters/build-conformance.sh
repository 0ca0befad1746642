#!/usr/bin/env bash
# Builds the Gateway API's conformance suite and its echo server into the cache, once, and prints their directory.
set -euo pipefail

version=v1.4.1
module=$("$(dirname "$0")/../apiserver/definitions.sh" "sigs.k8s.io/gateway-api@$version" .)
built="${XDG_CACHE_HOME:-$HOME/.cache}/portolan-ci/conformance-$version"
mkdir -p "$built"
exec 9>"$built/lock"
flock 9
ln -sfn "$module" "$built/module"
if [ ! -e "$built/complete" ]; then
  echo "building the conformance suite, once" >&2
  go -C "$module" build -o "$built/echo-basic" ./conformance/echo-basic
  go -C "$module" test -c -vet=off -o "$built/suite" ./conformance
  touch "$built/complete"
fi
echo "$built"
