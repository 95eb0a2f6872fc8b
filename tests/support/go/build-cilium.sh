#!/usr/bin/env bash
# Builds Cilium from its Go module, caches it outside the checkout, and prints the directory. The
# directory contains:
#
#   layers/       the file system of the image
#   cilium.yaml   Cilium's chart, rendered with cilium/values.yaml
#
#   ICHOR_CACHE  the cache directory (default: ~/.cache/ichor)
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tests/support/go/lab-build.sh
source "$here/lab-build.sh"
module=$here/cilium

cached cilium "${BASH_SOURCE[0]}" "$module"/{go.mod,go.sum,values.yaml}
need go apt-get dpkg micromamba
echo "building Cilium into $dir, which takes about 10 minutes on two cores" >&2
mkdir "$dir/work"; cd "$dir/work"

cilium=github.com/cilium/cilium image=images/cilium
go -C "$module" mod download $cilium >&2 || die "failed to download Cilium"
read -r source version < <(go -C "$module" list -m -f '{{.Dir}} {{.Version}}' $cilium)
build "$module" "$PWD/bin/" -tags ipam_provider_operator,osusergo -ldflags "-s -w -X '$cilium/pkg/version.ciliumVersion=${version#v} lab lab'" \
  $cilium/{cilium-dbg,operator,plugins/cilium-cni,daemon}
install -D bin/daemon $image/usr/bin/cilium-agent
install -D bin/operator $image/usr/bin/cilium-operator-generic
install -D bin/cilium-dbg $image/usr/bin/cilium-dbg
install -D bin/cilium-cni $image/opt/cni/bin/cilium-cni
install "$source"/plugins/cilium-cni/{install-plugin,cni-uninstall}.sh "$source/images/cilium/init-container.sh" $image/

# The agent compiles its BPF programs when it starts.
mkdir -p $image/{etc,run,tmp,var/lib/cilium}; ln -s ../run $image/var/run; ln -s usr/bin $image/bin
cp -r --no-preserve=mode "$source/bpf" $image/var/lib/cilium/
unpack clang-19 libclang-cpp19 libllvm19 libz3-4 ipset libipset13 "${netfilter[@]}"
put packages/usr/lib/llvm-19/bin/clang $image usr/bin/clang
put "$(find packages -type f -path '*sbin/ipset')" $image usr/bin/ipset
put_iptables $image
for program in bash sh env basename cat cp find mkdir mv rm; do put "$(type -P $program)" $image usr/bin/$program; done
pack_layers

micromamba create -q -y -p "$PWD/helm" --override-channels -c conda-forge --no-deps kubernetes-helm=4.2.0 >&2 ||
  die "failed to download Helm with micromamba"
helm/bin/helm template cilium "$source/install/kubernetes/cilium" --namespace kube-system --kube-version 1.33.4 \
  --values "$module/values.yaml" >"$dir/cilium.yaml"
finish
