#!/usr/bin/env bash
# Installs an S3 server from conda-forge into a cache outside the checkout, and prints the program's path.
#
# Usage: fetch-s3-server.sh garage|minio
#
#   ICHOR_CACHE  the cache directory (default: ~/.cache/ichor)
set -euo pipefail
name=${1:-}
case $name in
  garage) package=garage version=2.2.0 ;;
  minio) package=minio-server version=2025.01.20.14.49.07 ;;
  *) echo "usage: $0 garage|minio" >&2; exit 2 ;;
esac
dir=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}/$name/$version
mkdir -p "$dir"
exec 9>"$dir/.lock"; flock 9
if [ ! -e "$dir/done" ]; then
  command -v micromamba >/dev/null || { echo "error: micromamba, which fetches $name, is not installed" >&2; exit 1; }
  rm -rf "$dir/env"
  micromamba create -q -y -p "$dir/env" --override-channels -c conda-forge "$package=$version" >&2
  touch "$dir/done"
fi
printf '%s\n' "$dir/env/bin/$name"
