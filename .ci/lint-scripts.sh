#!/usr/bin/env bash
# Lints the shell scripts and the Go code.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# On Debian and Ubuntu, a missing ShellCheck is unpacked into the cache, which needs no root.
unpacked=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}/shellcheck
PATH=$PATH:$unpacked/usr/bin
if ! command -v shellcheck >/dev/null && command -v apt-get >/dev/null; then
  mkdir -p "$unpacked/lists/partial"
  apt=(apt-get -qq -o "Dir::State::Lists=$unpacked/lists" -o "Dir::Cache=$unpacked" -o APT::Sandbox::User=root)
  (cd "$unpacked" && "${apt[@]}" update && "${apt[@]}" download shellcheck && dpkg -x shellcheck_*.deb .)
fi
for tool in shellcheck go gofmt; do
  command -v "$tool" >/dev/null || { echo "error: $tool is not installed, and make lint needs it" >&2; exit 1; }
done

find . \( -path ./target -o -path ./.git \) -prune -o -name '*.sh' -exec shellcheck --external-sources .ci/run {} +

unformatted=$(gofmt -l tests)
[ -z "$unformatted" ] || { echo "error: Go files are not formatted. Run: gofmt -w ${unformatted//$'\n'/ }" >&2; exit 1; }

# Vetting a package compiles its dependencies, so `make lab-lint` vets those that import Talos.
export CGO_ENABLED=0
go -C tests/support/go/talos vet -trimpath ./fake-installer ./first ./node
go -C tests/support/go/conformance vet -trimpath .
