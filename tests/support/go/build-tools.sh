#!/usr/bin/env bash
# Builds Helm, krew, krew's manifest validator and actionlint from their Go modules. Caches them
# outside the checkout with cert-manager's CRDs, and prints the directory.
#
#   ICHOR_CACHE  where to keep it (default: ~/.cache/ichor)
set -euo pipefail
script=${BASH_SOURCE[0]}
dir=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}/tools/$(sha256sum "$script" | cut -c1-16)
mkdir -p "$dir"
exec 9>"$dir/.lock"; flock 9
if [ ! -d "$dir/cert-manager" ]; then
  command -v go >/dev/null || { echo "error: go, which builds Helm and krew, is not installed: install Go 1.26 or newer" >&2; exit 1; }
  echo "building Helm, krew and actionlint: about 3 minutes on two cores, once; they are kept in $dir" >&2
  for program in helm.sh/helm/v4/cmd/helm@v4.3.2 sigs.k8s.io/krew/cmd/...@v0.4.3 github.com/rhysd/actionlint/cmd/actionlint@v1.7.12; do
    GOBIN=$dir CGO_ENABLED=0 go install -trimpath -ldflags '-s -w' "$program" >&2
  done
  mv "$dir/krew" "$dir/kubectl-krew"
  module=$(go mod download -json github.com/cert-manager/cert-manager@v1.21.3 | sed -n 's/^.*"Dir": "\(.*\)",$/\1/p')
  rm -rf "$dir/part"; mkdir "$dir/part"
  cp --no-preserve=mode "$module"/deploy/crds/*.yaml "$dir/part/"
  mv "$dir/part" "$dir/cert-manager"
fi
printf '%s\n' "$dir"
