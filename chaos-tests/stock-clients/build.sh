#!/usr/bin/env bash
# Tests the packages under client/, builds the interop callers with them, and prints their directory. Each caller starts as an
# empty project outside the checkout, and installs the release archive's copy of its package as the README says.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
for program in go npm mvn javac; do
  type -P "$program" >/dev/null || { echo "$program is missing: install it" >&2; exit 1; }
done
cd "$root"
sources=(client/{go,java/src,java/pom.xml,node,tests/picker-vectors.txt} chaos-tests/{interop/clients,stock-clients/build.sh} scripts/packages.sh)
hash=$(find "${sources[@]}" -type f -exec sha256sum {} + | sort | sha256sum | cut -c1-16)
out="${XDG_CACHE_HOME:-$HOME/.cache}/portolan-ci/stock-clients"
echo "$out"
[ ! -e "$out/$hash" ] || exit 0
exec >&2
rm -rf "$out"
packages=$out/client
scripts/packages.sh "$packages"
cp -r chaos-tests/interop/clients/{go,java,node,python} "$out"

cd "$out/go"
rm go.mod go.sum
sed -i 's|"google.golang.org/grpc/xds"|"portolan.dev/client"|' caller/main.go
go mod init example.com/caller
go mod edit -require portolan.dev/client@v0.0.0 -replace "portolan.dev/client=$packages/go"
go mod tidy
go vet portolan.dev/client
go test portolan.dev/client
go build -o bin/ ./...
go build -o bin/caller-stock-policy -tags portolan_stock_policy ./caller

cd "$out/node"
rm package.json package-lock.json
sed -i 's|"@grpc/grpc-js-xds"|"@portolan/grpc"|' caller.js
export npm_config_loglevel=error npm_config_audit=false npm_config_fund=false
node --test "$packages/node/picker.test.js"
npm init --yes >/dev/null
npm install "./$(npm pack "$packages/node")" @grpc/grpc-js@1.14.7 @grpc/grpc-js-xds@1.14.1
# The lock file must reproduce the installation, and a later install must keep it.
npm ci
npm install
node --eval 'require("@portolan/grpc").register()'

cd "$out/java"
maven=(mvn --quiet --batch-mode)
"${maven[@]}" --file "$packages/java" install
version=$(sed -n 's/^version=//p' "$packages/java/target/maven-archiver/pom.properties")
# The package replaces the dependency on grpc-xds. The callers' own messages need protobuf.
dependency="<dependency><groupId>dev.portolan</groupId><artifactId>portolan-grpc</artifactId><version>$version</version></dependency>"
sed -i "s|grpc-xds|grpc-protobuf|; s|<dependencies>|&$dependency|" pom.xml
sed -i 's|Grpc.newChannelBuilder|dev.portolan.Portolan.newChannelBuilder|' src/main/java/dev/portolan/interop/Caller.java
"${maven[@]}" compile dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=lib
touch "$out/$hash"
