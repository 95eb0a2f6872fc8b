#!/usr/bin/env bash
# Installs Garage from conda-forge into a cache outside the checkout, and prints the program's path.
#
#   ICHOR_CACHE  the cache directory (default: ~/.cache/ichor)
set -euo pipefail
version=2.2.0
dir=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}/garage/$version
mkdir -p "$dir"
exec 9>"$dir/.lock"; flock 9
if [ ! -e "$dir/done" ]; then
  command -v micromamba >/dev/null || { echo "error: micromamba, which fetches Garage, is not installed" >&2; exit 1; }
  rm -rf "$dir/env"
  micromamba create -q -y -p "$dir/env" --override-channels -c conda-forge "garage=$version" >&2
  touch "$dir/done"
fi
printf '%s\n' "$dir/env/bin/garage"
