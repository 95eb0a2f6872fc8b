#!/usr/bin/env bash
# Builds the images of Flannel, CoreDNS, CloudNativePG and PostgreSQL, caches them outside the
# checkout, and prints the directory. The directory contains:
#
#   layers/     the file system of each image
#   bin/        psql
#   cnpg.yaml   CloudNativePG's manifest
#   images      the image name for each layer that Talos does not name
#
#   ICHOR_CACHE  the cache directory (default: ~/.cache/ichor)
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tests/support/go/lab-build.sh
source "$here/lab-build.sh"
module=$here/addons

cached addons "${BASH_SOURCE[0]}" "$module"/{go.mod,go.sum,coredns/main.go}
need go apt-get dpkg
echo "building the add-ons into $dir, which takes about 5 minutes on two cores" >&2
mkdir "$dir/work"; cd "$dir/work"

postgresql=$(apt-cache depends postgresql | sed -n 's/^ *Depends: postgresql-\([0-9]*\)$/\1/p')
[ -n "$postgresql" ] || die "Debian's postgresql package was not found. Run: apt-get update"
# The libraries of PostgreSQL, without those of its JIT compiler and its packaging scripts.
mapfile -t dependencies < <(apt-get -s -o Dir::State::status=/dev/null --no-install-recommends install "postgresql-$postgresql" |
  awk '/^Inst lib/ && $2 !~ /^lib(c6|c-|llvm|z3|.*perl)/ {print $2}')
unpack "postgresql-$postgresql" "postgresql-client-$postgresql" tzdata "${dependencies[@]}" "${netfilter[@]}"
# Before Debian 13, some packages keep their libraries in /lib.
[ ! -d packages/lib ] || cp -a packages/lib/. packages/usr/lib/

build "$module" "$PWD/images/coredns/coredns" ./coredns

# Flannel's main package, without the backends that need C or a cloud's SDK.
go -C "$module" mod download github.com/flannel-io/flannel >&2 || die "failed to download Flannel"
grep -vE '/pkg/backend/(udp|tencentvpc)"' "$(go -C "$module" list -m -f '{{.Dir}}' github.com/flannel-io/flannel)/main.go" >flannel.go
printf '{"Replace": {"%s": "%s"}}' "$module/flannel/main.go" "$PWD/flannel.go" >overlay.json
build "$module" "$PWD/images/flannel/opt/bin/flanneld" -overlay "$PWD/overlay.json" ./flannel
put /usr/bin/cp images/flannel usr/bin/cp
put packages/usr/sbin/nft images/flannel usr/bin/nft
put_iptables images/flannel

build "$module" "$PWD/images/cloudnative-pg/operator/manager_amd64" github.com/cloudnative-pg/cloudnative-pg/cmd/manager
ln -s operator/manager_amd64 images/cloudnative-pg/manager
read -r source version < <(go -C "$module" list -m -f '{{.Dir}} {{.Version}}' github.com/cloudnative-pg/cloudnative-pg)
install -m 644 "$source/releases/cnpg-${version#v}.yaml" "$dir/cnpg.yaml"

server=usr/lib/postgresql/$postgresql image=images/postgresql
mkdir -p $image/{etc,tmp,usr/bin,usr/share,"$server"}
cp -a packages/usr/share/{postgresql,zoneinfo} $image/usr/share/
cp -a "packages/$server/lib" "$image/$server/"
rm -rf "$image/$server"/lib/{bitcode,llvmjit*}
for program in "packages/$server"/bin/*; do
  put "$program" $image "${program#packages/}"
  ln -s "/${program#packages/}" $image/usr/bin/
done
put /bin/sh $image usr/bin/sh; ln -s usr/bin $image/bin
put /usr/bin/locale $image usr/bin/locale
echo 'postgres:x:26:26::/var/lib/postgresql:/bin/sh' >$image/etc/passwd
put_tool "packages/$server/bin/psql"

pack_layers
cat >"$dir/images" <<IMAGES
ghcr.io/cloudnative-pg/cloudnative-pg:${version#v}
ghcr.io/cloudnative-pg/postgresql:$postgresql
IMAGES
finish
