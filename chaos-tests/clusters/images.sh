#!/usr/bin/env bash
# Builds the Dockerfile with buildah, inside isolate.sh, and loads the images into every node.
#
# No registry is reachable, so the base images are stand-ins. The builder's `cargo` compiles nothing: it copies the
# programs of $PROGRAMS to where cargo would put them. The runtime has only this machine's C library and libgcc.
# This tests the stages, paths, user and entry points, but not the real base images or the release build.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
# shellcheck source=chaos-tests/clusters/hosts.sh
. "$here/hosts.sh"

root=$(realpath "$here/../..")
scratch="$WORK/images"
mkdir -p "$scratch"/{builder/{bin,prebuilt/examples},runtime,pause} "$WORK/bin"
cd "$scratch"
echo '{"default": [{"type": "insecureAcceptAnything"}]}' >policy.json
touch registries.conf
printf '[engine]\nhelper_binaries_dir = ["%s"]\n' "$TOOLS/debian/usr/lib/podman" >containers.conf

# buildah SUBCOMMAND ARGUMENT…, with its state and caches in $scratch.
buildah() {
  TMPDIR=$scratch CONTAINERS_CONF=$scratch/containers.conf \
    unshare --mount sh -ec 'mount -t tmpfs lib /var/lib; exec buildah "$@"' - \
    --root "$scratch/storage" --runroot "$scratch/run" --storage-driver overlay --registries-conf "$scratch/registries.conf" \
    "$1" --signature-policy "$scratch/policy.json" --quiet "${@:2}"
}

# build TAG ARGUMENT…. By default, buildah would try to raise both limits.
build() {
  buildah build --pull=never --isolation chroot --network host --ulimit nofile=1024:1024 --ulimit nproc=1024:1024 --tag "$@"
}

# from_directory TAG DIRECTORY BASE [INSTRUCTION]
from_directory() {
  printf 'FROM %s\nCOPY . /\n%s\n' "$3" "${4:-}" >Containerfile
  build "$1" --file "$scratch/Containerfile" "$2"
}

# copy_libraries DIRECTORY: copies the libraries whose paths it reads. An image has no ld.so.cache, so the loader would not
# find one that this machine keeps outside the default directories.
copy_libraries() {
  local library
  while read -r library; do
    case $library in
      */ld-linux*) install -D "$library" "$1$library" ;;
      *) install -D -t "$1/usr/lib" "$library" ;;
    esac
  done
}

strip -o builder/prebuilt/portolan "$PROGRAMS/portolan"
for example in backend call; do strip -o "builder/prebuilt/examples/$example" "$PROGRAMS/examples/$example"; done
cp builder/prebuilt/portolan "$WORK/bin"
cp "$TOOLS/bin/busybox" builder/bin
for applet in sh cp find mkdir touch; do ln -s busybox "builder/bin/$applet"; done
install /dev/stdin builder/bin/cargo <<'END'
#!/bin/sh -e
[ "$1" = build ]
[ -f Cargo.lock ]
mkdir -p target/release/examples
while [ $# -gt 0 ]; do
  case $1 in
    --bin) cp "/prebuilt/$2" target/release ;;
    --example) cp "/prebuilt/examples/$2" target/release/examples ;;
  esac
  shift
done
END
ldd "$PROGRAMS/portolan" | grep -Eo '/\S+/(ld-linux[^/ ]*|lib(c|m|gcc_s))\.so\S*' | copy_libraries runtime
mapfile -t bases < <(awk '$1 == "FROM" && $2 ~ /:/ && !seen[$2]++ { print $2 }' "$root/Dockerfile")
from_directory "${bases[0]}" builder scratch
from_directory "${bases[1]}" runtime scratch

images=("portolan:$(sed -n 's/^appVersion: *"\?\([^"]*\)"\?/\1/p' "$root/deploy/helm/portolan/Chart.yaml")" portolan-example:latest)
build "${images[0]}" "$root"
build "${images[1]}" --target example "$root"

# The sandbox image. The load's Pods use it too, with this machine's /usr mounted.
cp "$TOOLS/bin/busybox" pause/sleep
for directory in bin lib lib64; do ln -s "usr/$directory" "pause/$directory"; done
from_directory pause:local pause scratch 'ENTRYPOINT ["/sleep", "inf"]'
images+=(pause:local)

if [ -n "${RELEASED:-}" ]; then
  mkdir -p released/usr/local/bin
  strip -o released/usr/local/bin/portolan "$RELEASED/target/debug/portolan"
  from_directory portolan:released released "${images[0]}"
  images+=(portolan:released)
fi

# with_programs TAG ENTRY-POINT PROGRAM…: a stand-in for a public image, with these programs and their libraries.
with_programs() {
  local directory
  directory=$(mktemp -d -p "$scratch")
  chmod 755 "$directory"
  install -D -t "$directory/bin" "${@:2}"
  ldd "${@:2}" /bin/bash 2>/dev/null | awk '/^\t.*\// { print $(NF - 1) }' | sort -u >libraries || true
  copy_libraries "$directory" <libraries
  from_directory "$1" "$directory" scratch "ENTRYPOINT [\"/bin/${2##*/}\"]"
  images+=("$1")
}

if [ -n "${ENVOY:-}" ]; then
  with_programs "$(envoy_image)" "$(find "$ENVOY" -type f -name envoy -size +1M)" /bin/bash /bin/sleep
fi
if [ -n "${CONFORMANCE:-}" ]; then
  for program in "$CONFORMANCE/echo-basic" "$TOOLS/bin/coredns"; do
    with_programs "$(grep -Eom 1 "\S+/${program##*/}:\S+" "$CONFORMANCE/module/conformance/base/manifests.yaml")" "$program"
  done
fi

for image in "${images[@]}"; do buildah push "$image" "docker-archive:$scratch/${image//[:\/]/-}.tar:$image"; done
load() { for archive in "$scratch"/*.tar; do on "$1" ctr --namespace k8s.io images import "$archive"; done; }
each load "${nodes[@]}"
rm -rf "$scratch"
