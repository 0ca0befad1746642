#!/usr/bin/env bash
# Checks each documented way to install Portolan, from outside the checkout.
#
#   .ci/install.sh [crates] [archive] [clone] [git]      (default: all)
#
# The `git` check installs the last commit; uncommitted changes are not part of it.
set -euo pipefail
cd "$(dirname "$0")/.."

root=$PWD
scratch=$(mktemp -d)
servers=()
stop_servers() {
  if [ "${#servers[@]}" -gt 0 ]; then
    kill "${servers[@]}" 2>/dev/null || true
    wait "${servers[@]}" || true
  fi
  servers=()
}
trap 'stop_servers; rm -rf "$scratch"' EXIT

# Builds outside the checkout reuse its compiled dependencies, which requires the same profiles.
build=$(cargo metadata --no-deps --format-version 1 | sed 's/.*"build_directory":"\([^"]*\)".*/\1/')
sed -n '/^\[profile/,$p' Cargo.toml >"$scratch/profiles.toml"
# Only the compiled files are shared. `cargo package` also keeps a registry of the packaged crates in the build directory,
# and at an unchanged path it would verify against the sources that an earlier run unpacked for the same version.
mkdir -p "$build/debug" "$scratch/build"
ln -s "$build/debug" "$scratch/build/debug"
shared=(--config "build.build-dir='$scratch/build'" --config "$scratch/profiles.toml" --target-dir "$scratch/target")

fail() {
  echo "install check failed: $*" >&2
  exit 1
}

# start LOG TEXT COMMAND…: starts a server and waits until its output contains TEXT.
start() {
  local log=$1 text=$2 deadline=$((SECONDS + 60))
  shift 2
  : >"$log"
  "$@" >"$log" 2>&1 &
  servers+=($!)
  until grep -q "$text" "$log"; do
    if ! kill -0 $! 2>/dev/null || [ "$SECONDS" -ge "$deadline" ]; then
      cat "$log" >&2
      fail "$1 did not print '$text'"
    fi
    sleep 0.2
  done
}

# run_installed BIN EXAMPLES: runs region-loss in an empty directory, then leaves `serve` running there on `$host`.
run_installed() {
  local bin=$1 examples=$2
  cd "$(mktemp -d -p "$scratch")"
  timeout --verbose 300 "$bin/portolan-chaos" run region-loss
  # Its own loopback address keeps the check clear of a control plane that already uses the default ports.
  host=127.$((RANDOM % 250 + 1)).$((RANDOM % 250 + 1)).1
  cp -R "$examples/one-cluster" .
  sed -i "s/127\.0\.0\.1/$host/" one-cluster/{bootstrap.json,topology.yaml,manifests/echo.yaml}
  start serve.log '\bready\b' "$bin/portolan" serve --dev --topology one-cluster/topology.yaml --cluster laptop --data-dir data \
    --source files:one-cluster/manifests --peer-addr "$host:7443" --xds-addr "$host:7444" --admin-addr "$host:7480" \
    --metrics-addr "$host:7481"
  "$bin/portolan" services --address "$host:7480" | tee services.txt
  grep -q echo.demo services.txt || fail "the installed control plane does not list echo.demo"
}

check_crates() {
  cargo package --locked --workspace --exclude portolan-dev-features --allow-dirty "${shared[@]}"
  local crate file
  for crate in "$scratch"/target/package/portolan-{topology,client,federation,core,kube,xds,server,cli,controlplane,workload,chaos}-*.crate; do
    for file in LICENSE README.md; do
      tar -tzf "$crate" "$(basename "$crate" .crate)/$file" >/dev/null || fail "$crate has no $file"
    done
  done
}

check_archive() {
  local archive file
  archive=$(scripts/release.sh "$scratch/dist")
  cd "$scratch/dist"
  sha256sum --check SHA256SUMS
  tar -xzf "$archive"
  cd "${archive%.tar.gz}"
  for file in LICENSE chart/portolan/Chart.yaml schemas/{topology,policy,scenario}.schema.json \
    client/{go/go.mod,java/pom.xml,node/package.json} client/{go,java,node}/{README.md,LICENSE} \
    completions/{portolan,portolan-chaos}.{bash,fish} completions/_{portolan,portolan-chaos}; do
    [ -s "$file" ] || fail "the archive has no $file"
  done
  for file in bin/portolan bin/portolan-chaos; do
    readelf --section-headers "$file" >"$scratch/sections"
    if grep -qE '\.symtab|\.debug_info' "$scratch/sections"; then fail "$file is not stripped"; fi
  done
  du --apparent-size -h "$archive" bin/*
  run_installed "$PWD/bin" "$PWD/examples"
}

# The README's command. After the archive, it has nothing to compile.
check_clone() {
  scripts/install.sh --root "$scratch/from-clone"
  run_installed "$scratch/from-clone/bin" "$root/examples"
}

# Installs both programs from a git URL, then calls through a separate project that depends on the client by git URL.
check_git() {
  local url="file://$root" commit
  commit=$(git rev-parse HEAD)
  cd "$scratch"
  # The archive check covers the release profile; --debug avoids a second optimized build.
  cargo install --locked --debug --git "$url" --rev "$commit" --root "$scratch/installed" "${shared[@]}" \
    portolan-controlplane portolan-chaos

  mkdir -p outside/src/bin
  cp "$root"/client/examples/{backend,call}.rs outside/src/bin/
  cp "$root/Cargo.lock" outside/ # the tested versions of the dependencies
  cat >outside/Cargo.toml <<TOML
[package]
name = "outside"
edition = "2024"

[dependencies]
portolan-client = { git = "$url", rev = "$commit" }
tokio = { version = "1", features = ["full"] }
tonic = "0.14"
tonic-health = "0.14"
TOML
  cargo build --manifest-path outside/Cargo.toml "${shared[@]}"

  run_installed "$scratch/installed/bin" "$root/examples"
  start backend.log "listening on $host:50052" "$scratch/target/debug/backend" "$host:50051" "$host:50052"
  GRPC_XDS_BOOTSTRAP=one-cluster/bootstrap.json timeout --verbose 60 "$scratch/target/debug/call" xds:///echo.demo
}

checks=("$@")
[ "${#checks[@]}" -gt 0 ] || checks=(crates archive clone git)
for check in "${checks[@]}"; do
  echo "--- install: $check"
  cd "$root"
  case $check in
    crates) check_crates ;;
    archive) check_archive ;;
    clone) check_clone ;;
    git) check_git ;;
    *) fail "unknown check '$check'; expected crates, archive, clone or git" ;;
  esac
  stop_servers
done
echo "install: ${#checks[@]} passed, 0 failed"
