#!/usr/bin/env bash
# Builds the interop callers with the packages under client/, as docs/clients.md describes, and prints their directory.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
for program in go npm mvn javac; do
  type -P "$program" >/dev/null || { echo "$program is missing: install it" >&2; exit 1; }
done
cd "$root"
sources=(client/{go,java/src,java/pom.xml,node} chaos-tests/{interop/clients,stock-clients/build.sh})
hash=$(find "${sources[@]}" -type f -exec sha256sum {} + | sort | sha256sum | cut -c1-16)
out="${XDG_CACHE_HOME:-$HOME/.cache}/portolan-ci/stock-clients"
echo "$out"
[ ! -e "$out/$hash" ] || exit 0
exec >&2
rm -rf "$out"
mkdir -p "$out"
cp -r chaos-tests/interop/clients/* "$out"
cp -r client/java "$out/package"

cd "$out/go"
sed -i 's|"google.golang.org/grpc/xds"|"portolan.dev/client"|' caller/main.go
go mod edit -replace "portolan.dev/client=$root/client/go"
go mod tidy
go vet portolan.dev/client
go build -o bin/ ./caller

cd "$out/node"
sed -i 's|"@grpc/grpc-js-xds"|"@portolan/grpc"|' caller.js
npm install --silent --no-audit --no-fund --install-links "$root/client/node"

cd "$out/java"
maven=(mvn --quiet --batch-mode)
"${maven[@]}" --file ../package package
"${maven[@]}" dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=lib
cp ../package/target/*.jar lib
sed -i 's|Grpc.newChannelBuilder|dev.portolan.Portolan.newChannelBuilder|' src/main/java/dev/portolan/interop/Caller.java
javac -cp 'lib/*' -d classes src/main/java/dev/portolan/interop/*.java
touch "$out/$hash"
