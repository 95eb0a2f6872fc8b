#!/usr/bin/env bash
# Caches a program that the tests need outside the checkout, and prints its path. Progress goes to
# stderr. The control plane comes from the first source that works: the releases of etcd and
# Kubernetes, conda-forge if micromamba is installed, or a build from the Go modules.
#
#   KUBEBUILDER_ASSETS  a folder that already has etcd, kube-apiserver,
#                       kube-controller-manager and kubectl: used as it is
#   ICHOR_CACHE         where to keep all this (default: ~/.cache/ichor)
#   ICHOR_KUBERNETES_RELEASES, ICHOR_ETCD_RELEASES
#                       a mirror of the releases; empty: nothing is downloaded
#
# Usage: build.sh control-plane | conformance | types-vMINOR | etcdutl | etcd-3.7 | promtool | prometheus
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}
what=${1:-control-plane}

say() { printf '%s\n' "$*" >&2; }
die() { say "error: $*"; exit 1; }

# The cache key is a hash of the module files, so checkouts with equal versions share a build.
key() { cat "$@" | sha256sum | cut -c1-16; }

# The version of a module in FOLDER's go.mod.
version() { sed -n "s|^.*$2 \(v[0-9.]*\).*|\1|p" "$here/$1/go.mod" | head -n 1; }

get() { curl --fail --silent --location --connect-timeout 5 --speed-time 15 --speed-limit 10000 "$@" 2>/dev/null; }

# download URL CHECKSUM OUTPUT: fails if the checksum differs.
download() {
  get --output "$3" "$1" || return 1
  printf '%s  %s\n' "$2" "$3" | sha256sum --check --status && return 0
  rm -f "$3"
  say "$1 does not have the checksum that its release names; it is not used"
  return 1
}

# release DIR: the programs as Kubernetes and etcd publish them, for Linux.
release() {
  local dir=$1 arch kubernetes etcd base archive program sum
  local from_kubernetes=${ICHOR_KUBERNETES_RELEASES-https://dl.k8s.io}
  local from_etcd=${ICHOR_ETCD_RELEASES-https://github.com/etcd-io/etcd/releases/download}
  case $(uname -sm) in
  "Linux x86_64") arch=amd64 ;;
  "Linux aarch64") arch=arm64 ;;
  *) return 1 ;;
  esac
  [ -n "$from_kubernetes" ] && [ -n "$from_etcd" ] && command -v curl >/dev/null || return 1
  kubernetes=$(version kubernetes k8s.io/kubernetes) etcd=$(version etcd go.etcd.io/etcd/server/v3)
  base=$from_etcd/$etcd archive=etcd-$etcd-linux-$arch
  sum=$(get "$base/SHA256SUMS" | sed -n "s/^\([0-9a-f]\{64\}\) .*$archive.tar.gz$/\1/p") && [ -n "$sum" ] || return 1
  say "downloading etcd $etcd and Kubernetes $kubernetes ..."
  download "$base/$archive.tar.gz" "$sum" "$dir/etcd.part" || return 1
  tar -xzOf "$dir/etcd.part" "$archive/etcd" >"$dir/etcd.program" || return 1
  rm "$dir/etcd.part"
  install_as "$dir/etcd" "$dir/etcd.program"
  for program in kubectl kube-apiserver kube-controller-manager; do
    base=$from_kubernetes/$kubernetes/bin/linux/$arch/$program
    sum=$(get "$base.sha256") && download "$base" "$sum" "$dir/$program.part" || return 1
    install_as "$dir/$program" "$dir/$program.part"
  done
}

# conda_forge DIR: Kubernetes in the version that the lab uses. The etcd there is too old.
conda_forge() {
  local dir=$1 version=1.34.3 program
  command -v micromamba >/dev/null || return 1
  [ -z "${ICHOR_EXACT_KUBERNETES:-}" ] || return 1
  say "downloading Kubernetes $version from conda-forge ..."
  rm -rf "$dir/conda"
  micromamba create -q -y -p "$dir/conda" --override-channels -c conda-forge --no-deps \
    kubernetes-{server,client}="$version" >&2 || return 1
  for program in kubectl kube-apiserver kube-controller-manager; do
    cp "$dir/conda/bin/$program" "$dir/$program.part" && install_as "$dir/$program" "$dir/$program.part" || return 1
  done
  rm -rf "$dir/conda"
}

install_as() { chmod +x "$2" && mv "$2" "$1"; }

programs="etcd kube-apiserver kube-controller-manager kubectl"
has_all() { for program in $programs; do [ -x "$1/$program" ] || return 1; done; }

# build FOLDER OUTPUT PACKAGE LDFLAGS
build() {
  local module=$1 out=$2 package=$3 ldflags=$4 started=$SECONDS pid
  [ -x "$out" ] && return 0
  say "building $(basename "$out") from $package ..."
  (cd "$here/$module" && CGO_ENABLED=0 go build -trimpath -ldflags "$ldflags" -o "$out.part" "$package") >&2 &
  pid=$!
  while kill -0 "$pid" 2>/dev/null; do
    for _ in {1..100}; do kill -0 "$pid" 2>/dev/null || break; sleep 0.2; done
    if kill -0 "$pid" 2>/dev/null; then say "  still building $(basename "$out"), $((SECONDS - started)) s"; fi
  done
  wait "$pid" || die "failed to build $(basename "$out")"
  mv "$out.part" "$out"
  say "  $(basename "$out") built in $((SECONDS - started)) s"
}

case $what in
control-plane)
  if [ -n "${KUBEBUILDER_ASSETS:-}" ]; then
    for program in $programs; do
      [ -x "$KUBEBUILDER_ASSETS/$program" ] ||
        die "KUBEBUILDER_ASSETS=$KUBEBUILDER_ASSETS has no $program; put it there, or unset the variable to have it built"
    done
    printf '%s\n' "$KUBEBUILDER_ASSETS"
    exit 0
  fi
  dir=$cache/control-plane/$(key "$here"/kubernetes/go.{mod,sum} "$here"/etcd/go.{mod,sum})
  if ! has_all "$dir"; then
    mkdir -p "$dir"
    exec 9>"$dir/.lock"; flock 9
  fi
  if ! has_all "$dir" && ! release "$dir"; then
    command -v go >/dev/null || die "the control plane for the tests cannot be downloaded, and go, which would build it, is not installed: install Go 1.26 or newer, or set KUBEBUILDER_ASSETS to a folder with: $programs"
    conda_forge "$dir" ||
      say "building Kubernetes from its Go modules into $dir, which takes about 11 minutes on two cores. With micromamba installed, Kubernetes is downloaded instead."
    version=$(version kubernetes k8s.io/kubernetes)
    flags="-s -w"
    for pair in gitVersion=$version gitMajor=1 gitMinor=36 gitTreeState=clean gitCommit=unknown buildDate=1970-01-01T00:00:00Z; do
      flags="$flags -X k8s.io/component-base/version.$pair"
    done
    build etcd "$dir/etcd" go.etcd.io/etcd/server/v3 "-s -w"
    build kubernetes "$dir/kubectl" k8s.io/kubernetes/cmd/kubectl "$flags"
    build kubernetes "$dir/kube-apiserver" k8s.io/kubernetes/cmd/kube-apiserver "$flags"
    build kubernetes "$dir/kube-controller-manager" k8s.io/kubernetes/cmd/kube-controller-manager "$flags"
  fi
  printf '%s\n' "$dir"
  ;;
conformance)
  command -v go >/dev/null || die "go is not installed (1.26 or newer)"
  dir=$cache/conformance/$(key "$here"/conformance/go.{mod,sum} "$here"/conformance/*.go)
  mkdir -p "$dir"
  exec 9>"$dir/.lock"; flock 9
  build conformance "$dir/talos-conformance" . "-s -w"
  printf '%s\n' "$dir/talos-conformance"
  ;;
types-v*)
  command -v go >/dev/null || die "go is not installed (1.26 or newer)"
  # The newest Talos version uses go.mod. Each older one has its own module file.
  module=$here/conformance/types/${what#types-}
  [ -f "$module.mod" ] || module=$here/conformance/go
  dir=$cache/types/$(key "$module".{mod,sum} "$here"/conformance/types/*.go)
  mkdir -p "$dir"
  exec 9>"$dir/.lock"; flock 9
  export GOFLAGS="${GOFLAGS:-} -modfile=${module#"$here/conformance/"}.mod"
  build conformance "$dir/talos-types" ./types "-s -w"
  printf '%s\n' "$dir/talos-types"
  ;;
etcdutl)
  command -v go >/dev/null || die "go is not installed (1.26 or newer)"
  dir=$cache/etcdutl/$(key "$here"/etcdutl/go.{mod,sum})
  mkdir -p "$dir"
  exec 9>"$dir/.lock"; flock 9
  build etcdutl "$dir/etcdutl" go.etcd.io/etcd/etcdutl/v3 "-s -w"
  printf '%s\n' "$dir/etcdutl"
  ;;
etcd-3.7)
  command -v go >/dev/null || die "go is not installed (1.26 or newer)"
  dir=$cache/etcd-3.7/$(key "$here"/etcdutl-3.7/go.{mod,sum})
  mkdir -p "$dir"
  exec 9>"$dir/.lock"; flock 9
  build etcdutl-3.7 "$dir/etcd" go.etcd.io/etcd/server/v3 "-s -w"
  build etcdutl-3.7 "$dir/etcdutl" go.etcd.io/etcd/etcdutl/v3 "-s -w"
  printf '%s\n' "$dir"
  ;;
promtool | prometheus)
  command -v go >/dev/null || die "go is not installed (1.26 or newer)"
  dir=$cache/prometheus/$(key "$here"/prometheus/go.{mod,sum})
  mkdir -p "$dir"
  exec 9>"$dir/.lock"; flock 9
  # Leave out service discovery, which would compile every cloud SDK.
  export GOFLAGS="${GOFLAGS:-} -tags=remove_all_sd"
  build prometheus "$dir/$what" "github.com/prometheus/prometheus/cmd/$what" "-s -w"
  printf '%s\n' "$dir/$what"
  ;;
*) die "usage: build.sh control-plane | conformance | types-vMINOR | etcdutl | etcd-3.7 | promtool | prometheus" ;;
esac
