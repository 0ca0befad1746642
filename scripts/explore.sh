#!/usr/bin/env bash
# Like `cargo explore`, but BOLT first orders the program's code by a profile. That pays off from about 100 seeds.
#
#   scripts/explore.sh --seeds A..B [OPTION…]
#
# BOLT_DIR is the folder of `llvm-bolt` and `merge-fdata`.
set -euo pipefail
cd "$(dirname "$0")/.."
bolt=${BOLT_DIR:-/usr/lib/llvm-22/bin}
out=$PWD/target/explore

if [ ! -x "$bolt/llvm-bolt" ]; then
  echo "$bolt/llvm-bolt is missing: install the package bolt-22, or set BOLT_DIR" >&2
  exit 2
fi

# logged COMMAND…: shows the command's output only if it fails.
logged() { "$@" &>"$out/log" || { cat "$out/log" >&2; exit 2; }; }

# BOLT needs symbols and relocations.
CARGO_PROFILE_RELEASE_STRIP=false cargo rustc --locked --release --package portolan-controlplane --example explore -- -C link-arg=-Wl,-q

if ! cmp -s target/release/examples/explore "$out/built" || [ ! -x "$out/optimized" ]; then
  rm -rf "$out"
  mkdir -p "$out/profiles"
  cp target/release/examples/explore "$out/built"
  logged "$bolt/llvm-bolt" "$out/built" -o "$out/instrumented" -instrument \
    -instrumentation-file="$out/profiles/process" -instrumentation-file-append-pid
  # A violation leaves a profile too.
  "$out/instrumented" --seeds 0..2 --no-shrink --report "$out/report" >/dev/null || [ $? -eq 1 ]
  logged "$bolt/merge-fdata" "$out"/profiles/* -o "$out/profile"
  logged "$bolt/llvm-bolt" "$out/built" -o "$out/optimized" -data="$out/profile" -reorder-blocks=ext-tsp \
    -reorder-functions=cdsort -split-functions -split-all-cold -split-eh -icf=all -hugify
fi
exec "$out/optimized" "$@"
