#!/usr/bin/env bash
# Builds one Talos release from its Go modules, caches it outside the checkout, and prints the
# directory. The directory contains:
#
#   root/    the part of Talos' image that a node in a container needs
#   etcd     the etcd version of this release
#   version  the Talos version, for example v1.14.1
#
# Usage: build-talos-release.sh 1.13|1.14
#   ICHOR_CACHE  the cache directory (default: ~/.cache/ichor)
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tests/support/go/lab-build.sh
source "$here/lab-build.sh"

case ${1:-} in
1.13) talos=$here/talos-1.13 etcd=$here/etcd ;;
1.14) talos=$here/talos etcd=$here/talos ;;
*) die "usage: build-talos-release.sh 1.13|1.14" ;;
esac
cached "talos-$1" "${BASH_SOURCE[0]}" {"$talos","$etcd","$here/talos"}/go.{mod,sum}
need go gcc
echo "building Talos $1 into $dir, which takes up to 10 minutes on two cores" >&2

root=$dir/root
mkdir -p "$root"/{proc,sys,dev,run,tmp,var,system,opt,mnt,boot,root} \
  "$root"/usr/{bin,lib/modules,lib64,etc,libexec/kubernetes,share/spdx,share/zoneinfo,local/bin,local/lib/kubelet/credentialproviders} \
  "$root"/etc/{ssl/certs,containerd,cri/conf.d/hosts,cni/net.d,kubernetes/manifests,lvm}
for link in bin lib lib64; do ln -s usr/$link "$root/$link"; done
ln -s usr/bin "$root/sbin"; ln -s bin "$root/usr/sbin"
touch "$root/usr/etc/in-container" # Selects machined's container mode.

build "$talos" "$root/usr/bin/init" -tags tcell_minimal,grpcnotrace github.com/siderolabs/talos/internal/app/machined
for name in poweroff shutdown reboot dashboard sandboxd; do ln -s init "$root/usr/bin/$name"; done
build "$etcd" "$dir/etcd" go.etcd.io/etcd/server/v3

# Both releases use the same containerd. Its CRI plugin does not compile with Talos 1.14's cri-api.
cp "$here/talos/go.mod" "$dir/containerd.mod"; cp "$here/talos/go.sum" "$dir/containerd.sum"
go mod edit -replace k8s.io/cri-api=k8s.io/cri-api@v0.36.3 "$dir/containerd.mod"
build "$here/talos" "$root/usr/bin/" -mod=mod -modfile="$dir/containerd.mod" -tags no_btrfs \
  github.com/containerd/containerd/v2/cmd/{containerd,containerd-shim-runc-v2}
# runc does not compile with the eBPF library that the other programs require.
CGO_ENABLED=1 GOBIN=$dir go install -trimpath -tags netgo,osusergo -ldflags "-s -w -extldflags -static" \
  github.com/opencontainers/runc@v1.4.3 >&2 || die "failed to build runc"
mv "$dir/runc" "$root/usr/bin/runc.real"

read -r source version < <(go -C "$talos" list -m -f '{{.Dir}}/hack {{.Version}}' github.com/siderolabs/talos)
install -m 644 "$source/containerd.toml" "$root/etc/containerd/config.toml"
install -m 644 "$source/cri-containerd.toml" "$root/etc/cri/containerd.toml"
install -m 644 "$source/cri-plugin.part" "$root/etc/cri/conf.d/00-base.part"
install -m 644 "$source/nfsmount.conf" "$root/etc/"
touch "$root"/etc/{extensions.yaml,machine-id} "$root/etc/ssl/certs/ca-certificates.crt"
if [ "$1" = 1.13 ]; then
  # Talos 1.13 mounts its generated files over empty ones in the read-only root.
  for file in cri/conf.d/{cri.toml,01-registries.part,20-customization.part,base-spec.json} \
    selinux/targeted/contexts/files/file_contexts iscsi/initiatorname.iscsi nvme/{hostid,hostnqn}; do
    install -D -m 644 /dev/null "$root/etc/$file"
  done
fi
printf 'NAME="Talos"\nID=talos\nVERSION_ID=%s\nPRETTY_NAME="Talos (%s)"\n' "$version" "$version" >"$root/etc/os-release"
echo "$version" >"$dir/version"
finish
