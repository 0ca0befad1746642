#!/usr/bin/env bash
# Copies the sources of the Go, Java and Node.js packages to DIR, as the release archive has them.
#
#   scripts/packages.sh DIR
set -euo pipefail

if [ $# -ne 1 ] || [[ $1 == -* ]]; then
  echo "usage: scripts/packages.sh DIR" >&2
  exit 2
fi
root=$(cd "$(dirname "$0")/.." && pwd)
mkdir -p "$1"
tar -C "$root/client" --exclude target --exclude node_modules -cf - go java node tests/picker-vectors.txt | tar -C "$1" -xf -
for package in go java node; do
  cp "$root/LICENSE" "$1/$package/"
done
