#!/usr/bin/env bash
# Fetches what Talos nodes need to run Kubernetes, caches it outside the checkout, and prints the
# directory. Packages are unpacked, not installed. The directory contains:
#
#   layers/   the file system of each image
#   root/     additional files for each node's root: runc with seccomp
#   cni/      CNI plugins
#   bin/      kubectl, krew and nft
#
# Usage: build-cluster.sh [KUBERNETES_VERSION]
#   ICHOR_CACHE  the cache directory (default: ~/.cache/ichor)
set -euo pipefail
# shellcheck source=tests/support/go/lab-build.sh
source "$(dirname "${BASH_SOURCE[0]}")/lab-build.sh"
version=${1:-1.34.3}

[ "$(uname -sm)" = "Linux x86_64" ] || die "the lab cluster needs Linux on x86-64"
need go git nsenter pgrep strip
cached "cluster-$version" "${BASH_SOURCE[0]}"
need micromamba apt-get dpkg
echo "fetching Kubernetes $version and the node tools into $dir" >&2
mkdir "$dir/work"; cd "$dir/work"

micromamba create -q -y -p "$PWD/kubernetes" --override-channels -c conda-forge --no-deps kubernetes-{server,node,client}="$version" >&2 ||
  die "failed to download Kubernetes $version with micromamba"
unpack containernetworking-plugins runc libseccomp2 catatonit "${netfilter[@]}"

for program in kubelet kube-{apiserver,controller-manager,scheduler,proxy}; do
  put "kubernetes/bin/$program" "images/$program" "usr/local/bin/$program"
done
for program in mount umount; do put "/usr/bin/$program" images/kubelet "usr/bin/$program"; done
mkdir -p images/kubelet/{run,var,tmp,etc}; ln -s ../run images/kubelet/var/run
echo 'root:x:0:0::/:/' >images/kubelet/etc/passwd
put_iptables images/kube-proxy
put packages/usr/bin/catatonit images/pause pause
pack_layers

put packages/usr/sbin/runc "$dir/root" usr/bin/runc.seccomp
for plugin in bridge host-local loopback portmap; do put "packages/usr/lib/cni/$plugin" "$dir/root" "../cni/$plugin"; done

put_tool packages/usr/sbin/nft
cp kubernetes/bin/kubectl "$dir/bin/"
GOBIN=$PWD CGO_ENABLED=0 go install -trimpath -ldflags '-s -w' sigs.k8s.io/krew/cmd/krew@v0.4.3 >&2
mv krew "$dir/bin/kubectl-krew"

echo "$version" >"$dir/version"
finish
