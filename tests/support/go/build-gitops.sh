#!/usr/bin/env bash
# Builds Gitea, Argo CD or Flux from its Go module, caches it outside the checkout with its
# templates or CRDs, and prints the directory. Progress goes to stderr.
#
#   ICHOR_CACHE  where to keep what is built (default: ~/.cache/ichor)
#
# Usage: build-gitops.sh gitea | argocd | flux
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}
what=${1:-}

say() { printf '%s\n' "$*" >&2; }
die() { say "error: $*"; exit 1; }
need() { command -v "$1" >/dev/null || die "$1 is not installed: $2"; }

# The cache key is a hash of the module files and this script.
key() { cat "$here/build-gitops.sh" "$@" | sha256sum | cut -c1-16; }

# build FOLDER OUTPUT PACKAGE CGO TAGS LDFLAGS
build() {
  local folder=$1 out=$2 package=$3 cgo=$4 tags=$5 ldflags=$6 started=$SECONDS pid
  [ -x "$out" ] && return 0
  say "building $(basename "$out") from $package ..."
  (cd "$here/$folder" && CGO_ENABLED=$cgo go build -trimpath -tags "$tags" -ldflags "$ldflags" -o "$out.part" "$package") >&2 &
  pid=$!
  while kill -0 "$pid" 2>/dev/null; do
    for _ in 1 2 3 4 5 6 7 8 9 10; do kill -0 "$pid" 2>/dev/null || break; sleep 2; done
    if kill -0 "$pid" 2>/dev/null; then say "  still building $(basename "$out"), $((SECONDS - started)) s"; fi
  done
  wait "$pid" || die "failed to build $(basename "$out")"
  mv "$out.part" "$out"
  say "  $(basename "$out") built in $((SECONDS - started)) s"
}

# keep FOLDER MODULE OUTPUT PATH...: copies parts of a module's own files to OUTPUT.
keep() {
  local folder=$1 module=$2 out=$3 source path
  shift 3
  [ -d "$out" ] && return 0
  source=$(cd "$here/$folder" && go list -m -f '{{.Dir}}' "$module")
  rm -rf "$out.part"; mkdir -p "$out.part"
  # Paths may be patterns.
  # shellcheck disable=SC2086
  for path in "$@"; do cp -R "$source"/$path "$out.part/"; done
  # Copies from the module cache are read-only, so deleting them would fail.
  chmod -R u+w "$out.part"
  mv "$out.part" "$out"
}

case $what in
gitea) folders=gitea ;;
argocd) folders=argocd ;;
flux) folders="source-controller kustomize-controller" ;;
*) die "usage: build-gitops.sh gitea | argocd | flux" ;;
esac
modules=()
for folder in $folders; do modules+=("$here/$folder/go.mod" "$here/$folder/go.sum"); done
dir=$cache/$what/$(key "${modules[@]}")
if [ -e "$dir/complete" ]; then printf '%s\n' "$dir"; exit 0; fi

need go "install Go 1.26 or newer"
mkdir -p "$dir"
exec 9>"$dir/.lock"; flock 9
say "$what for the tests is not built yet: 4 to 8 minutes on two cores, once; it is kept in $dir"
case $what in
gitea)
  need gcc "Gitea's SQLite is C; install a C compiler"
  build gitea "$dir/gitea" code.gitea.io/gitea 1 "sqlite sqlite_unlock_notify" "-s -w -X main.Version=1.26.2"
  keep gitea code.gitea.io/gitea "$dir/static" options templates public
  ;;
argocd)
  # The name of the executable selects the Argo CD component.
  build argocd "$dir/argocd" github.com/argoproj/argo-cd/v3/cmd 0 "" "-s -w -X github.com/argoproj/argo-cd/v3/common.version=v3.2.6"
  ln -sf argocd "$dir/argocd-application-controller"
  ln -sf argocd "$dir/argocd-repo-server"
  keep argocd github.com/argoproj/argo-cd/v3 "$dir/crds" 'manifests/crds/*-crd.yaml'
  ;;
flux)
  for name in source-controller kustomize-controller; do
    build $name "$dir/$name" github.com/fluxcd/$name 0 "" "-s -w"
    keep $name github.com/fluxcd/$name "$dir/crds-$name" 'config/crd/bases/*.yaml'
  done
  ;;
esac
touch "$dir/complete"
printf '%s\n' "$dir"
