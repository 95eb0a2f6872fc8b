#!/usr/bin/env bash
# Checks the packages in prerequisites.txt.
#
# Usage: prerequisites.sh check NEEDS...     fail if one is missing
#        prerequisites.sh missing NEEDS...   print those that are missing
set -euo pipefail
missing=()
while read -r needs package proof; do
  for wanted in "${@:2}"; do
    [[ ,$needs, == *,$wanted,* ]] || continue
    if [[ $proof == /* ]]; then [ -e "$proof" ]; else command -v "$proof" >/dev/null; fi || missing+=("$package")
    break
  done
done < <(grep -v '^#' "${BASH_SOURCE[0]%.sh}.txt")

case ${1:-} in
missing) echo "${missing[*]}" ;;
check) [ ${#missing[@]} = 0 ] || { echo "error: the tests need packages that are not installed. On Debian, run: apt-get install ${missing[*]}" >&2; exit 1; } ;;
*) echo "usage: prerequisites.sh check | missing NEEDS..." >&2; exit 2 ;;
esac
