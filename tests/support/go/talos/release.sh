#!/usr/bin/env bash
# Assembles the release that a lab cluster installs: the manifests, the krew package of the debug
# plugin, and the agent's image as image.tar. Needs kubectl.
#
# Usage: release.sh DIRECTORY [IMAGE]      (IMAGE: an existing archive from `make image`)
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../../.." && pwd)
out=$1 image=${2:-} architecture=$(go env GOARCH)
if [ -z "$image" ]; then
  "$root/deploy/image.sh" "$architecture"
  image=$root/target/image/ichor-agent_linux_$architecture.tar
fi
mkdir -p "$out/kubectl-ichor_linux_$architecture"
cp "$image" "$out/image.tar"
"$root/deploy/package.sh" "$out" >/dev/null
strip -o "$out/kubectl-ichor_linux_$architecture/kubectl-ichor" "${CARGO_TARGET_DIR:-$root/target}/debug/kubectl-ichor"
"$root/krew/package.sh" "$out" >/dev/null
sed -i 's|uri: .*/|uri: http://10.77.0.1:5000/release/|' "$out/krew.yaml"
