#!/usr/bin/env bash
# Installs `portolan` and `portolan-chaos` from this clone. They share one build.
#
#   scripts/install.sh [OPTION…]
#
# The options are those of `cargo install`, such as `--root DIR`.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)

for package in controlplane chaos-tests; do
  cargo install --locked --path "$root/$package" "$@"
done
