#!/usr/bin/env bash
# Builds Longhorn's manager, engine and instance manager from their Go modules, caches them outside
# the checkout, and prints the directory. The directory contains:
#
#   layers/         the file system of the one image that has all three
#   longhorn.yaml   the CRDs and the manager
#
#   ICHOR_CACHE  the cache directory (default: ~/.cache/ichor)
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tests/support/go/lab-build.sh
source "$here/lab-build.sh"
module=$here/longhorn

mapfile -t inputs < <(find "$module" -type f | LC_ALL=C sort)
cached longhorn "${BASH_SOURCE[0]}" "${inputs[@]}"
need go nsenter
echo "building Longhorn into $dir, which takes about 8 minutes on two cores" >&2
mkdir "$dir/work"; cd "$dir/work"

longhorn=github.com/longhorn image=images/longhorn
source_of() { go -C "$module" mod download -json "$longhorn/$1" | sed -n 's/^\t"Dir": "\(.*\)",$/\1/p'; }

# The build uses a vendor directory, because Go refuses to edit its module cache.
cp -r "$module" module
go -C module mod vendor >&2 || die "failed to download Longhorn"
vendor=module/vendor/$longhorn
cp "$module/additions/retry.go.txt" $vendor/sparse-tools/sparse/retry.go
# The older statistics of that library take fewer arguments.
sed -Ei 's/(InsertPendingOp\([^,]+, [^,]+), [^,]+, ([^,]+), [^,]+,/\1, \2,/' $vendor/longhorn-engine/pkg/dataconn/client.go
rm $vendor/longhorn-engine/pkg/qcow/*.go
cp "$module/additions/qcow.go.txt" $vendor/longhorn-engine/pkg/qcow/qcow.go
for file in "$vendor"/longhorn-instance-manager/{app/cmd/start,pkg/{disk,health,instance,proxy}/*}.go; do
  awk -f "$module/without-v2.awk" "$file" "$file" >edited
  mv edited "$file"
done
version=v1.12.0
build module "$PWD/$image/usr/local/bin/" -ldflags "-s -w -X main.Version=$version -X $longhorn/longhorn-manager/meta.Version=$version" \
  $longhorn/longhorn-{engine,instance-manager,manager}
mv $image/usr/local/bin/longhorn{-engine,}

install -t $image/usr/local/bin "$module"/programs/{instance-manager,nsenter,tgtadm}
for name in nc grpc_health_probe; do install "$module/programs/probe" $image/usr/local/bin/$name; done
for program in bash sh cat cp diff env ls mkdir mount nsenter rm sleep stat; do put "$(type -P $program)" $image usr/bin/$program; done
mkdir -p $image/{etc,run,tmp,var/log}; ln -s ../run $image/var/run; ln -s usr/bin $image/bin
pack_layers

{ grep -vF '{{' "$(source_of longhorn-manager)/k8s/crds.yaml"; echo ---; cat "$module/longhorn.yaml"; } >"$dir/longhorn.yaml"
finish
