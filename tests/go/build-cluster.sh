#!/usr/bin/env bash
# Fetches what Talos nodes need to run Kubernetes, caches it outside the checkout, and prints the
# directory. Packages are unpacked, not installed. The directory contains:
#
#   layers/   the file system of each image
#   overlay/  additional files for each node: runc with seccomp, and CNI plugins
#   bin/      kubectl, krew and nft
#
# Usage: build-cluster.sh [KUBERNETES_VERSION]
#   ICHOR_CACHE  the cache directory (default: ~/.cache/ichor)
set -euo pipefail
version=${1:-1.34.3}
dir=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}/cluster/$version-$(sha256sum "${BASH_SOURCE[0]}" | cut -c1-16)
die() { printf 'error: %s\n' "$*" >&2; exit 1; }
need() {
  local program missing=
  for program; do command -v "$program" >/dev/null || missing+=" $program"; done
  [ -z "$missing" ] || die "the lab cluster needs programs that are not installed:$missing"
}

[ "$(uname -sm)" = "Linux x86_64" ] || die "the lab cluster needs Linux on x86-64"
need go git nsenter pgrep ss strip
mkdir -p "$dir"
exec 9>"$dir/.lock"; flock 9
if [ -e "$dir/version" ]; then printf '%s\n' "$dir"; exit 0; fi
need micromamba apt-get dpkg
echo "fetching Kubernetes $version and the node tools into $dir" >&2
rm -rf "${dir:?}"/*; mkdir "$dir"/{work,layers,bin}
cd "$dir/work"

micromamba create -q -y -p "$PWD/kubernetes" --override-channels -c conda-forge --no-deps kubernetes-{server,node,client}="$version" >&2 ||
  die "failed to download Kubernetes $version with micromamba"
apt-get -qq -o APT::Sandbox::User=root download containernetworking-plugins runc catatonit iptables nftables \
  libnftables1 libnftnl11 libmnl0 libxtables12 libjansson4 libedit2 libbsd0 libseccomp2 >&2 ||
  die "failed to download the node tools. If the package lists are out of date, run: apt-get update"
for package in *.deb; do dpkg -x "$package" packages; done
packages=$PWD/packages libraries=usr/lib/x86_64-linux-gnu

# put PROGRAM ROOT PATH: installs a program and its libraries under ROOT.
put() {
  local link library
  install -D "$1" "$2/$3"
  for link in lib lib64; do mkdir -p "$2/usr/$link"; ln -sfn "usr/$link" "$2/$link"; done
  # Some programs need the loader although ldd reports them as static.
  for library in /lib64/ld-linux-x86-64.so.2 $(LD_LIBRARY_PATH=$packages/$libraries ldd "$1" 2>/dev/null | grep -o '/[^ ]*'); do
    install -D "$library" "$2/${library#"$packages"}"
  done
}

for program in kubelet kube-{apiserver,controller-manager,scheduler,proxy}; do
  put "kubernetes/bin/$program" "images/$program" "usr/local/bin/$program"
done
for program in mount umount; do put "/usr/bin/$program" images/kubelet "usr/bin/$program"; done
mkdir -p images/kubelet/{run,var,tmp,etc}; ln -s ../run images/kubelet/var/run
echo 'root:x:0:0::/:/' >images/kubelet/etc/passwd
for program in ip{,6}tables{,-save,-restore}; do put packages/usr/sbin/xtables-nft-multi images/kube-proxy "usr/bin/$program"; done
cp -a "packages/$libraries/xtables" "/$libraries/libm.so.6" "images/kube-proxy/$libraries/"
put packages/usr/bin/catatonit images/pause pause
for image in images/*; do tar -C "$image" -cf "$dir/layers/${image#*/}.tar" .; done

put packages/usr/sbin/runc "$dir/overlay/root" usr/bin/runc.seccomp
for plugin in bridge host-local loopback; do put "packages/usr/lib/cni/$plugin" "$dir/overlay/root" "../opt/cni/bin/$plugin"; done

cp kubernetes/bin/kubectl "$dir/bin/"
mkdir "$dir/nft"; cp -a packages/usr/sbin/nft "packages/$libraries"/*.so.* "$dir/nft/"
printf '#!/bin/bash\nLD_LIBRARY_PATH=%q exec %q "$@"\n' "$dir/nft" "$dir/nft/nft" >"$dir/bin/nft"
chmod +x "$dir/bin/nft"
GOBIN=$PWD CGO_ENABLED=0 go install -trimpath -ldflags '-s -w' sigs.k8s.io/krew/cmd/krew@v0.4.3 >&2
mv krew "$dir/bin/kubectl-krew"

rm -rf "$dir/work"
echo "$version" >"$dir/version"
printf '%s\n' "$dir"
