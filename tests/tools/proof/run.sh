#!/usr/bin/env bash
# Runs the shards in shards.txt, and keeps their results and logs outside the checkout.
#
# Usage: run.sh run [SHARD...]     run the shards that have not passed on their current inputs
#        run.sh status             list the shards; fails unless the required ones have passed
#        run.sh names [SHARD...]   print the names of the shards
#        run.sh needs [SHARD...]   print their values of NEEDS
#
# SHARD is a name, `required` for the shards that a release requires, or `all`, which is the default.
#
#   ICHOR_CACHE  the cache directory (default: ~/.cache/ichor)
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
results=${ICHOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ichor}/proof
# The lab needs root, and another user may own the checkout.
git=(git -c "safe.directory=$PWD")

die() { echo "error: $*" >&2; exit 2; }
rows() { awk -v shard="${1:-}" 'NF && !/^#/ && (shard == "" || $1 == shard)' tests/tools/proof/shards.txt; }

names() {
  local shard
  for shard in "${@:-all}"; do
    case $shard in
    all) rows ;;
    required) rows | awk '$2 ~ /^(nothing|beds|release|image|cross)$/' ;;
    *) rows "$shard" | grep . || die "there is no shard $shard. To list the shards: make proof-status" ;;
    esac
  done | awk '!seen[$1]++ { print $1 }'
}

needs() {
  local shard selected
  selected=$(names "$@")
  for shard in $selected; do rows "$shard"; done | awk '!seen[$2]++ { print $2 }'
}

# Prints "HASH  PATH" for each file in the checkout, whether or not it is committed.
files() {
  "${git[@]}" ls-files -z --cached --others --exclude-standard | LC_ALL=C sort -zu |
    while IFS= read -rd '' file; do [ ! -f "$file" ] || printf '%s\0' "$file"; done | xargs -0 sha256sum
}

# inputs SHARD: keeps the lines from `files` that the shard depends on, according to inputs.txt.
inputs() {
  awk -v names=" $(rows "$1" | awk '{ print $1, $2, $3 }' | xargs) " '
    NR == FNR {
      if (!NF || /^#/) next
      is_read = 0
      for (i = 2; i <= NF; i++) if (index(names, " " $i " ")) is_read = 1
      if (is_read) kept = kept "|" $1; else dropped = dropped "|" $1
      next
    }
    { path = substr($0, 67) }
    path ~ "^(/" kept ")" || path !~ "^(/" dropped ")"' tests/tools/proof/inputs.txt -
}

# fingerprint SHARD: hashes the shard's rows, and its inputs among the lines from `files`.
fingerprint() { { inputs "$1"; rows "$1" | tr -s ' '; } | sha256sum | cut -c1-16; }

# state SHARD FINGERPRINT: prints the last result on these inputs.
state() { grep -s " $2 " "$results/$1" | tail -n 1 | cut -d ' ' -f 1 || echo 'not run'; }

# cargo_test BINARY [ARGUMENT...]
cargo_test() {
  local selector=("--test=$1")
  [ "$1" != lib ] || selector=(--lib)
  "${CARGO:-cargo}" test --workspace --locked "${selector[@]}" "${@:2}"
}

# list BINARY [FLAG...]: builds a test binary, and prints the names of its tests.
list() { cargo_test "$1" --quiet -- --list "${@:2}" | sed -n 's/: test$//p'; }

# provide VARIABLE COMMAND...: exports the path that a build script prints.
provide() {
  local path
  path=$("${@:2}")
  export "$1=$path"
}

# prepare NEEDS: builds the programs of a shard, so that no cluster waits for a compiler.
prepare() {
  [ "$1" != nothing ] || return 0
  tests/support/prerequisites.sh check "$1"
  make --no-print-directory programs
  export ICHOR_AGENT=$PWD/target/debug/ichor-agent KUBECTL_ICHOR=$PWD/target/debug/kubectl-ichor
  case $1 in
  beds) tests/support/go/build.sh etcd-3.7 ;;
  release) for release in e004a3ce "$(<tests/releases/latest)"; do tests/releases/build.sh "$release"; done ;;
  stores) for server in garage minio; do tests/support/go/fetch-s3-server.sh $server; done ;;
  prometheus) for program in promtool prometheus; do tests/support/go/build.sh $program; done ;;
  renovate) provide ICHOR_RENOVATE tests/real/renovate/install.sh ;;
  ceph) tests/support/go/fetch-ceph.sh ;;
  gitops) make gitops ;;
  image)
    make gitops
    deploy/image.sh "$(go env GOARCH)"
    tests/support/go/build-tools.sh
    ;;
  cross) for platform in arm64 windows macos; do tests/real/platforms/build.sh $platform; done ;;
  talos) make lab-lint ;;
  cluster | cilium | longhorn | checkout | debug-image)
    if [ "$1" = debug-image ]; then
      deploy/image.sh debug "$(go env GOARCH)"
      make lab-release CLUSTER_IMAGE=target/image/debug.tar
    else
      make lab-release
    fi
    [ "$1" != checkout ] || make install CARGO_INSTALL_ROOT=target/lab
    [ "$1" != cilium ] || provide ICHOR_CILIUM tests/support/go/build-cilium.sh
    [ "$1" != longhorn ] || provide ICHOR_LONGHORN tests/support/go/build-longhorn.sh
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
  unset ICHOR_CASE ICHOR_CASES ICHOR_SEED ICHOR_JOURNALS ICHOR_PAGE ICHOR_PART ICHOR_CAPTURE UPDATE
  ICHOR_SHARD_PAGES=$(files | inputs "$1" | cut -c 67- | grep '[.]md$' || true)
  export ICHOR_SHARD_PAGES
  while read -r _ needs binary pattern variables <&3; do
    prepare "$needs"
    check_coverage "$binary"
    mapfile -t selected < <(list "$binary" | grep -E "^($pattern)")
    [ ${#selected[@]} -gt 0 ] || die "no test of $binary matches $pattern. Correct tests/tools/proof/shards.txt"
    # These tests queue for a bed or for the lab, which limit how many run at a time.
    case $binary/$needs in
    variants/* | e2e/*) flags=(--test-threads=1000) variables+=" GOMAXPROCS=1" ;;
    */cluster | */ceph) flags=(--test-threads=1000) ;;
    real/*) flags=(--test-threads=1) ;;
    *) flags=() ;;
    esac
    started=$SECONDS
    (
      for variable in $variables; do export "${variable?}"; done
      cargo_test "$binary" --no-fail-fast -- --include-ignored --show-output "${flags[@]}" --exact "${selected[@]}"
    ) || code=1
    echo $((seconds += SECONDS - started)) >"$results/$1.seconds"
  done 3< <(rows "$1")
  return $code
}

run() {
  local shard selected result failed=() commit inputs
  selected=$(names "$@")
  mkdir -p "$results"
  for shard in $selected; do
    inputs=$(files | fingerprint "$shard") commit=$("${git[@]}" describe --always --dirty)
    if [ "$(state "$shard" "$inputs")" = passed ]; then
      echo "$shard has already passed on its current inputs"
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
    if [ "$(files | fingerprint "$shard")" != "$inputs" ]; then
      echo "warning: the inputs of $shard changed while it ran, so the next run repeats it" >&2
      inputs=none
    fi
    echo "$result $inputs $commit $(<"$results/$shard.seconds") $(date -u +%F)" >>"$results/$shard"
    echo "$shard $result after $(<"$results/$shard.seconds") s"
  done
  [ ${#failed[@]} = 0 ] || { echo "error: shards failed. To run them again: make proof SHARDS='${failed[*]}'" >&2; exit 1; }
}

status() {
  local shard state commit seconds date last files required is_required left=0 format='%-20s %-9s %-15s %s\n'
  files=$(files) required=$(names required)
  # shellcheck disable=SC2059
  printf "$format" SHARD REQUIRED 'CURRENT INPUTS' 'LAST PASS'
  for shard in $(names); do
    state=$(state "$shard" "$(fingerprint "$shard" <<<"$files")") is_required=no
    if grep -qx "$shard" <<<"$required"; then
      is_required=yes
      [ "$state" = passed ] || left=$((left + 1))
    fi
    last=never
    if read -r _ _ commit seconds date < <(grep -s ^passed "$results/$shard" | tail -n 1); then
      last="$date at $commit, in $((seconds / 60))m$((seconds % 60))s"
      [ "$seconds" -le 1200 ] || last+=" (over 20 minutes: split this shard)"
    fi
    # shellcheck disable=SC2059
    printf "$format" "$shard" $is_required "$state" "$last"
  done
  [ $left = 0 ] || { echo "$left of $(wc -l <<<"$required") required shards have not passed on their current inputs. Logs are in $results. To run them: make proof SHARDS=required"; exit 1; }
}

case ${1:-} in
run | execute | status | names | needs) "$@" ;;
*) die "usage: run.sh run | names | needs [SHARD...], or run.sh status" ;;
esac
