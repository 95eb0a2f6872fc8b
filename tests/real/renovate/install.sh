#!/usr/bin/env bash
# Installs Renovate and its Node.js outside the checkout, and prints the directory of both programs.
#
#   ICHOR_CACHE  the cache directory (default: ~/.cache/ichor)
set -euo pipefail
version=44.121.2
dir=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}/renovate/$version

if [ ! -x "$dir/bin/renovate" ]; then
  command -v micromamba >/dev/null || { echo "error: micromamba, which installs Node.js 24, is not installed" >&2; exit 1; }
  micromamba create -q -y -p "$dir" --override-channels -c conda-forge 'nodejs=24' >&2
  PATH=$dir/bin:$PATH npm install --global --prefix "$dir" --ignore-scripts --loglevel=error "renovate@$version" >&2
fi
printf '%s\n' "$dir/bin"
