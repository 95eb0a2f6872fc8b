#!/usr/bin/env bash
# Runs the shards in shards.txt, and keeps their results and logs outside the checkout.
#
# Usage: run.sh run [SHARD...]   run the shards that have not passed on this tree (default: all)
#        run.sh status           list the shards; fails unless all have passed on this tree
#        run.sh names            print the names of the shards
#
#   ICHOR_CACHE  the cache directory (default: ~/.cache/ichor)
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
results=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}/proof
# The lab needs root, and another user may own the checkout.
git=(git -c "safe.directory=$PWD")
tests=("${CARGO:-cargo}" test --workspace --locked)

die() { echo "error: $*" >&2; exit 2; }
rows() { awk -v shard="${1:-}" 'NF && !/^#/ && (shard == "" || $1 == shard)' tests/tools/proof/shards.txt; }
names() { rows | awk '!seen[$1]++ { print $1 }'; }

# A hash of the files in the checkout, whether or not they are committed.
tree() {
  "${git[@]}" ls-files -z --cached --others --exclude-standard | LC_ALL=C sort -zu |
    while IFS= read -rd '' file; do [ ! -f "$file" ] || printf '%s\0' "$file"; done |
    xargs -0 sha256sum | sha256sum | cut -c1-16
}

has_passed() { [[ $(grep -s " $tree " "$results/$1" | tail -n 1) == passed* ]]; }

selector() { if [ "$1" = lib ]; then echo --lib; else echo "--test=$1"; fi; }

# list BINARY [FLAG...]: builds a test binary, and prints the names of its tests.
list() { "${tests[@]}" --quiet "$(selector "$1")" -- --list "${@:2}" | sed -n 's/: test$//p'; }

# provide VARIABLE COMMAND...: exports the path that a build script prints.
provide() {
  local path
  path=$("${@:2}")
  export "$1=$path"
}

# prepare NEEDS: builds the programs of a shard, so that no cluster waits for a compiler.
prepare() {
  [ "$1" != nothing ] || return 0
  make --no-print-directory programs
  export ICHOR_AGENT=$PWD/target/debug/ichor-agent KUBECTL_ICHOR=$PWD/target/debug/kubectl-ichor
  case $1 in
  beds) tests/support/go/build.sh etcd-3.7 ;;
  release) for release in e004a3ce "$(<tests/releases/latest)"; do tests/releases/build.sh "$release"; done ;;
  stores) for server in garage minio; do tests/support/go/fetch-s3-server.sh $server; done ;;
  prometheus)
    command -v prometheus-alertmanager >/dev/null || die "Alertmanager is not installed. Run: apt-get install prometheus-alertmanager"
    for program in promtool prometheus; do tests/support/go/build.sh $program; done
    ;;
  renovate) provide ICHOR_RENOVATE tests/real/renovate/install.sh ;;
  ceph) tests/support/go/fetch-ceph.sh ;;
  gitops) make gitops ;;
  image)
    for tool in bsdtar busybox skopeo; do
      command -v $tool >/dev/null || die "$tool is not installed. Run: apt-get install busybox libarchive-tools skopeo"
    done
    make gitops image
    tests/support/go/build-tools.sh
    ;;
  talos) make lab-talos ;;
  cluster | cilium | checkout)
    make lab-release
    [ "$1" != checkout ] || make install CARGO_INSTALL_ROOT=target/lab
    [ "$1" != cilium ] || provide ICHOR_CILIUM tests/support/go/build-cilium.sh
    # shellcheck source=tests/support/go/cluster-env.sh
    source tests/support/go/cluster-env.sh
    ;;
  qemu)
    make lab-talos
    provide ICHOR_TALOS_METAL tests/support/go/build-talos-metal.sh
    provide ICHOR_TALOS_INSTALLERS tests/support/go/build-talos-installers.sh
    ;;
  *) die "shards.txt names the unknown prerequisite $1" ;;
  esac
}

# Fails if a test of BINARY is run neither by `make test` nor by a shard.
check_coverage() {
  local flags=(--ignored) all missing
  case $1 in variants | real | *_proof) flags=() ;; esac
  all=$(list "$1" "${flags[@]}")
  missing=$(grep -vE -f <(rows | awk -v binary="$1" '$3 == binary { print "^(" $4 ")" }') <<<"$all") || true
  [ -z "$missing" ] || die "no shard runs these tests. Add them to tests/tools/proof/shards.txt:"$'\n'"$missing"
}

# Runs the rows of a shard, and writes the seconds that its tests took to the file SHARD.seconds.
execute() {
  local needs binary pattern variables selected flags started seconds=0 code=0
  # With one of these, a shard would pass after it ran only a part, or rewrote its expected results.
  unset ICHOR_CASE ICHOR_CASES ICHOR_SEED ICHOR_PAGE ICHOR_PART ICHOR_CAPTURE UPDATE
  while read -r _ needs binary pattern variables <&3; do
    prepare "$needs"
    check_coverage "$binary"
    mapfile -t selected < <(list "$binary" | grep -E "^($pattern)")
    [ ${#selected[@]} -gt 0 ] || die "no test of $binary matches $pattern. Correct tests/tools/proof/shards.txt"
    # These tests queue for a bed or for the lab, which limit how many run at a time.
    case $binary/$needs in
    variants/*) flags=(--test-threads=1000) variables+=" GOMAXPROCS=1" ;;
    */cluster | */ceph) flags=(--test-threads=1000) ;;
    real/*) flags=(--test-threads=1) ;;
    *) flags=() ;;
    esac
    started=$SECONDS
    # shellcheck disable=SC2086 # The column has several words.
    env $variables "${tests[@]}" --no-fail-fast "$(selector "$binary")" -- \
      --include-ignored --show-output "${flags[@]}" --exact "${selected[@]}" || code=1
    echo $((seconds += SECONDS - started)) >"$results/$1.seconds"
  done 3< <(rows "$1")
  return $code
}

run() {
  local shard result failed=() commit
  for shard; do [ -n "$(rows "$shard")" ] || die "there is no shard $shard. To list the shards: make proof-status"; done
  mkdir -p "$results"
  for shard; do
    tree=$(tree) commit=$("${git[@]}" describe --always --dirty)
    if has_passed "$shard"; then
      echo "$shard has already passed on this tree"
      continue
    fi
    echo "$shard is running. Its log is $results/$shard.log"
    echo 0 >"$results/$shard.seconds"
    # In a condition, a function would not stop at its first error. A process does.
    if tests/tools/proof/run.sh execute "$shard" >"$results/$shard.log" 2>&1; then
      result=passed
      grep -a '^proof: ' "$results/$shard.log" || true
    else
      result=failed failed+=("$shard")
      tail -n 15 "$results/$shard.log"
    fi
    if [ "$(tree)" != "$tree" ]; then
      echo "warning: files changed while $shard ran, so the next run repeats it" >&2
      tree=none
    fi
    echo "$result $tree $commit $(<"$results/$shard.seconds") $(date -u +%F)" >>"$results/$shard"
    echo "$shard $result after $(<"$results/$shard.seconds") s"
  done
  [ ${#failed[@]} = 0 ] || { echo "error: shards failed. To run them again: make proof SHARDS='${failed[*]}'" >&2; exit 1; }
}

status() {
  local shard state commit seconds date last left=0 format='%-20s %-10s %s\n'
  tree=$(tree)
  # shellcheck disable=SC2059
  printf "$format" SHARD 'THIS TREE' 'LAST PASS'
  for shard in $(names); do
    state=$(grep -s " $tree " "$results/$shard" | tail -n 1 | cut -d ' ' -f 1) || state='not run'
    [ "$state" = passed ] || left=$((left + 1))
    last=never
    if read -r _ _ commit seconds date < <(grep -s ^passed "$results/$shard" | tail -n 1); then
      last="$date at $commit, in $((seconds / 60))m$((seconds % 60))s"
      [ "$seconds" -le 1200 ] || last+=" (over 20 minutes: split this shard)"
    fi
    # shellcheck disable=SC2059
    printf "$format" "$shard" "$state" "$last"
  done
  [ $left = 0 ] || { echo "$left of $(names | wc -l) shards have not passed on this tree. Logs are in $results. To run them: make proof"; exit 1; }
}

case ${1:-} in
run)
  shards=("${@:2}")
  [ $# -gt 1 ] || mapfile -t shards < <(names)
  run "${shards[@]}"
  ;;
execute) execute "$2" ;;
status | names) "$1" ;;
*) die "usage: run.sh run [SHARD...] | status | names" ;;
esac
