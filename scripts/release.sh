#!/usr/bin/env bash
# Builds the release archive for this machine's platform and prints its path.
#
#   scripts/release.sh [DIR]
#
# Writes portolan-VERSION-TARGET.tar.gz and SHA256SUMS to DIR (default: target/dist). Needs Rust, tar and gzip.
set -euo pipefail

if [ $# -gt 1 ] || [[ ${1:-} == -* ]]; then
  echo "usage: scripts/release.sh [DIR]" >&2
  exit 2
fi
root=$(cd "$(dirname "$0")/.." && pwd)
mkdir -p "${1:-$root/target/dist}"
out=$(cd "${1:-$root/target/dist}" && pwd)
cd "$root"

# The release profile strips the binaries. Without --package, they would get the features that tests need.
cargo build --locked --release --package portolan-controlplane --package portolan-chaos
built=$(cargo metadata --locked --no-deps --format-version 1 | sed 's/.*"target_directory":"\([^"]*\)".*/\1/')/release
version=$("$built/portolan" --version | cut -d' ' -f2)
name="portolan-$version-$(rustc --print host-tuple)"

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
stage="$scratch/$name"
mkdir -p "$stage"/{bin,chart,completions}
for program in portolan portolan-chaos; do
  cp "$built/$program" "$stage/bin/"
  "$built/$program" completion bash >"$stage/completions/$program.bash"
  "$built/$program" completion zsh >"$stage/completions/_$program"
  "$built/$program" completion fish >"$stage/completions/$program.fish"
done
cp -RL deploy/helm/portolan "$stage/chart/"
cp -RL schemas examples LICENSE README.md CHANGELOG.md "$stage/"
scripts/packages.sh "$stage/client"
tar -C "$scratch" --owner=0 --group=0 --numeric-owner -czf "$out/$name.tar.gz" "$name"

# SHA256SUMS covers every archive in DIR, so that builds for several platforms can be collected there.
cd "$out"
if command -v sha256sum >/dev/null; then
  sha256sum portolan-*.tar.gz >SHA256SUMS
else
  shasum -a 256 portolan-*.tar.gz >SHA256SUMS
fi
echo "$out/$name.tar.gz"
