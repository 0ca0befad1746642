#!/usr/bin/env bash
# run.sh [UNITTEST-ARGUMENT…]: tests weights, warm-up, hash keys and the client packages with gRPC for Go, Java, Node.js and Python.
# It shares the harness of the gateway tests, and drops packets in a network namespace of its own.
set -euo pipefail
cd "$(dirname "$0")"
for program in unshare ip ss nft; do
  type -P "$program" >/dev/null || { echo "$program is missing: install it" >&2; exit 1; }
done
CALLERS=$(./build.sh)
export CALLERS PYTHONPATH=$PWD GRPC_XDS_ENDPOINT_HASH_KEY_BACKWARD_COMPAT=false
[ $# -gt 0 ] || set -- test_shares test_packages test_picker test_hash_keys
# This installs the harness while there is a network.
../gateways/run.sh --help >/dev/null
exec unshare --map-root-user --net sh -c 'ip link set lo up && exec "$@"' - ../gateways/run.sh "$@"
