#!/usr/bin/env bash
# Builds the real Talos nodes that `make real-talos` runs: the programs from their Go
# modules and a node's root file system, once, into a cache folder outside the checkout,
# and prints that folder on stdout. Progress goes to stderr: a cold build takes minutes.
#
#   ICHOR_CACHE  where to keep what is built (default: ~/.cache/ichor)
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}

say() { printf '%s\n' "$*" >&2; }
die() { say "error: $*"; exit 1; }

# One folder per content of the module files, the programs and this script, as in build.sh.
dir=$cache/talos/$(cat "$here/build-talos.sh" "$here"/talos/go.{mod,sum} "$here"/talos/{node,lab,talosctl}/*.go | sha256sum | cut -c1-16)
if [ -e "$dir/complete" ]; then printf '%s\n' "$dir"; exit 0; fi

command -v go >/dev/null || die "go is not installed (1.26 or newer)"
command -v gcc >/dev/null || die "gcc is not installed: a part of runc is C"
mkdir -p "$dir"
exec 9>"$dir/.lock"; flock 9
if [ -e "$dir/complete" ]; then printf '%s\n' "$dir"; exit 0; fi
say "the Talos nodes for the tests are not built yet: about 10 minutes on two cores, once; they are kept in $dir"
cd "$here/talos"

# build TAGS PACKAGE…: into $dir
build() {
  local tags=$1 started=$SECONDS; shift
  CGO_ENABLED=0 go build -trimpath -tags "$tags" -ldflags "-s -w" -o "$dir/" "$@" >&2 || die "failed to build $*"
  say "  ${*##*/} built in $((SECONDS - started)) s"
}
build tcell_minimal,grpcnotrace github.com/siderolabs/talos/internal/app/machined
# containerd's CRI plugin does not compile with the cri-api version that Talos requires.
cp go.mod "$dir/containerd.mod"; cp go.sum "$dir/containerd.sum"
go mod edit -replace k8s.io/cri-api=k8s.io/cri-api@v0.36.3 "$dir/containerd.mod"
GOFLAGS="-mod=mod -modfile=$dir/containerd.mod" build no_btrfs github.com/containerd/containerd/v2/cmd/{containerd,containerd-shim-runc-v2}
build "" go.etcd.io/etcd/server/v3
build "" github.com/siderolabs/discovery-service/cmd/discovery-service
build "" ./node ./lab
build tcell_minimal,grpcnotrace ./talosctl
mv "$dir/server" "$dir/etcd"
# By itself: it does not compile with the eBPF library that the others want.
CGO_ENABLED=1 GOBIN=$dir go install -trimpath -tags netgo,osusergo -ldflags "-s -w -extldflags -static" \
  github.com/opencontainers/runc@v1.4.3 >&2 || die "failed to build runc"

# The part of Talos' image that a node in a container needs; its configuration comes out of the module.
root=$dir/root
rm -rf "$root"
mkdir -p "$root"/{proc,sys,dev,run,tmp,var,system,opt,mnt,boot,root} \
  "$root"/usr/{bin,lib/modules,lib64,libexec,etc,share/zoneinfo,local/bin,local/lib/kubelet/credentialproviders} \
  "$root"/etc/{ssl/certs,containerd,cri/conf.d/hosts,cni/net.d,kubernetes/manifests,lvm}
for link in bin lib lib64; do ln -s usr/$link "$root/$link"; done
ln -s usr/bin "$root/sbin"; ln -s bin "$root/usr/sbin"
touch "$root/usr/etc/in-container" # so machined knows
mv "$dir"/{containerd,containerd-shim-runc-v2} "$root/usr/bin/"
mv "$dir/runc" "$root/usr/bin/runc.real"; mv "$dir/machined" "$root/usr/bin/init"
ln "$dir/node" "$root/usr/bin/runc"; ln "$dir/node" "$dir/kubelet"
for name in poweroff shutdown reboot dashboard sandboxd; do ln -s init "$root/usr/bin/$name"; done
source=$(go list -m -f '{{.Dir}}' github.com/siderolabs/talos)/hack
install -m 644 "$source/containerd.toml" "$root/etc/containerd/config.toml"
install -m 644 "$source/cri-containerd.toml" "$root/etc/cri/containerd.toml"
install -m 644 "$source/cri-plugin.part" "$root/etc/cri/conf.d/00-base.part"
install -m 644 "$source/nfsmount.conf" "$root/etc/"
touch "$root"/etc/{extensions.yaml,machine-id} "$root/etc/ssl/certs/ca-certificates.crt"
printf 'NAME="Talos"\nID=talos\nVERSION_ID=v1.14.1\nPRETTY_NAME="Talos (v1.14.1)"\n' >"$root/etc/os-release"
touch "$dir/complete"
printf '%s\n' "$dir"
