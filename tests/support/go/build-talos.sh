#!/usr/bin/env bash
# Builds the lab's own programs, caches them outside the checkout beside the current Talos release,
# and prints the directory.
#
#   ICHOR_CACHE  the cache directory (default: ~/.cache/ichor)
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tests/support/go/lab-build.sh
source "$here/lab-build.sh"

release=$("$here/build-talos-release.sh" 1.14)
cached talos "${BASH_SOURCE[0]}" "$here"/talos/{node,lab,talosctl}/*.go <(echo "$release")
cp -al "$release"/{root,etcd,version} "$dir/"
build "$here/talos" "$dir/" ./node ./lab github.com/siderolabs/discovery-service/cmd/discovery-service
build "$here/talos" "$dir/" -tags tcell_minimal,grpcnotrace ./talosctl
ln "$dir/node" "$dir/root/usr/bin/runc"; ln "$dir/node" "$dir/kubelet"; ln "$dir/node" "$dir/probe"
finish
