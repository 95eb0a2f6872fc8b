#!/usr/bin/env bash
# Runs make targets in order until one fails, and prints the time of each.
set -uo pipefail
summary=() code=0
row() { printf '%-11s %3d:%02d%s' "$1" $(($2 / 60)) $(($2 % 60)) "${3:+  $3}"; }

for tier; do
  started=$SECONDS result=
  "${MAKE:-make}" --no-print-directory "$tier" || code=$? result=FAILED
  summary+=("$(row "$tier" $((SECONDS - started)) "$result")")
  echo "${summary[-1]}"
  [ $code = 0 ] || break
done
printf '%s\n' '' "${summary[@]}" "$(row total $SECONDS)"
exit $code
