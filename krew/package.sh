#!/usr/bin/env bash
# Packs the plugin for each platform and writes krew's manifest, which names the archives
# and their checksums. The same programs give the same bytes.
#
# Usage: package.sh FOLDER      with a directory kubectl-ichor_OS_ARCH for each platform, which has
#                               kubectl-ichor and ichor-agent, or only kubectl-ichor.exe
# shellcheck source=deploy/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../deploy/lib.sh"
cd "$1"
{
  sed "s|maesh-dev/ichor|$repository|" "$root/krew/ichor.yaml"
  printf '  version: v%s\n  platforms:\n' "$version"
  for program in kubectl-ichor_*_*/kubectl-ichor*; do
    name=${program%/*}
    IFS=_ read -r _ os arch <<<"$name"
    # The workflow's artifacts lose their modes.
    chmod 755 "$name"/*ichor*
    cp "$root/LICENSE" "$name/"
    pack "$name" | gzip -n -9 >"$name.tar.gz"
    cat <<YAML
    - selector:
        matchLabels:
          os: $os
          arch: $arch
      uri: $release_url/download/v$version/$name.tar.gz
      sha256: $(sha256 "$name.tar.gz")
      bin: ${program##*/}
YAML
  done
} >krew.yaml
ls krew.yaml ./*.tar.gz
