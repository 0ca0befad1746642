#!/usr/bin/env bash
# Prints what programs can use of the packages under client/, one item per line.
set -euo pipefail
built=$("$(dirname "$0")/build.sh")

cd "$built/go"
go list -f '{{.ImportPath}} package {{.Name}}' portolan.dev/client | sed 's/^/go: /'
go doc -short portolan.dev/client | sed 's/^/go: /'

jar=$(echo "$built"/client/java/target/*.jar)
grep -v '^version=\|^#' "$built/client/java/target/maven-archiver/pom.properties" | sort | sed 's/^/java: /'
jar --list --file "$jar" | sed -n 's|^META-INF/services/\(..*\)|java: provides \1|p'
for class in $(jar --list --file "$jar" | sed -n 's/\.class$//p' | sort); do
  javap -protected -classpath "$jar" "$class" |
    awk -v class="$class" '/^public/ { public = 1 } public && /^ *(public|protected)/ { $1 = $1; print "java: " class ": " $0 }'
done

cd "$built/node"
node --print 'Object.entries(require("@portolan/grpc")).map(([name, it]) => ["node: @portolan/grpc:", typeof it, name].join(" ")).join("\n")'
sed -n 's/^export/node: &/p' node_modules/@portolan/grpc/index.d.ts
