#!/usr/bin/env bash
# Lints the shell scripts and the Go code.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for tool in shellcheck go gofmt; do
  command -v "$tool" >/dev/null || { echo "error: $tool is not installed, and make lint needs it" >&2; exit 1; }
done

find . -path ./target -prune -o -name '*.sh' -exec shellcheck --external-sources .ci/run {} +

unformatted=$(gofmt -l tests)
[ -z "$unformatted" ] || { echo "error: Go files are not formatted. Run: gofmt -w ${unformatted//$'\n'/ }" >&2; exit 1; }

# Vetting a package compiles its dependencies, so tests/go/build-talos.sh vets those that import Talos.
export CGO_ENABLED=0
go -C tests/go/talos vet -trimpath ./first ./node
go -C tests/go/conformance vet -trimpath .
