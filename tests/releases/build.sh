#!/usr/bin/env bash
# Builds the agent and the plugin of an earlier commit, once, and prints a directory outside the
# checkout that holds them and that commit's deploy/. Progress goes to stderr.
#
#   ICHOR_CACHE  where to keep the result (default: ~/.cache/ichor)
#
# Usage: build.sh COMMIT
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
name=${1:?usage: build.sh COMMIT}
cache=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}/releases
result=$cache/$name

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
if [ ! -d "$result" ]; then
  # `make proof` runs as root in a checkout that another user may own.
  git=(git -c "safe.directory=$root" -C "$root")
  if ! "${git[@]}" cat-file -e "$name^{commit}"; then
    echo "error: commit $name is not in this clone. If it is shallow, run: git fetch --unshallow" >&2
    exit 1
  fi
  echo "building Ichor $name, about 6 minutes on two cores; it is kept in $result" >&2
  work=$(mktemp -d "$cache/build.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  mkdir "$work/source" "$work/result"
  "${git[@]}" archive "$name" | tar -x -C "$work/source"
  # The whole workspace enables the agent's fail points, which the tests need.
  (cd "$work/source" && CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_INCREMENTAL=0 "${CARGO:-cargo}" build \
    --config 'profile.dev.package."*".opt-level=0' --workspace --locked --bin ichor-agent --bin kubectl-ichor --target-dir "$work/target" >&2)
  mv "$work/source/deploy" "$work/target/debug/"{ichor-agent,kubectl-ichor} "$work/result"
  mv "$work/result" "$result"
fi
echo "$result"
