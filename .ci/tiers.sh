#!/usr/bin/env bash
# Runs make targets in order until one fails, and prints the time of each.
#
# A target written as +NAME runs at a low priority beside the following ones. Its output comes last.
set -uo pipefail
work=$(mktemp -d) code=0 background=()
trap 'rm -rf "$work"' EXIT
row() { printf '%-11s %3d:%02d%s\n' "$1" $(($2 / 60)) $(($2 % 60)) "${3:+  $3}"; }

# run TARGET NICENESS [REMARK]
run() {
  local started=$SECONDS remark=${3:-} status=0
  nice -n "$2" "${MAKE:-make}" --no-print-directory "$1" || status=$? remark=FAILED
  row "$1" $((SECONDS - started)) "$remark" | tee -a "$work/summary"
  return $status
}

for tier; do
  if [[ $tier == +* ]]; then
    # A background job would otherwise ignore Ctrl-C.
    (trap - INT; run "${tier#+}" 19 'in the background') >>"$work/output" 2>&1 &
    background+=($!)
  else
    run "$tier" 0 || { code=$?; break; }
  fi
done
if [ ${#background[@]} -gt 0 ]; then
  for job in "${background[@]}"; do wait "$job" || code=$?; done
  # After another tier's failure, hundreds of passed tests would hide the cause.
  grep -v ' \.\.\. ok$' "$work/output"
fi
echo
cat "$work/summary"
row total $SECONDS
exit "$code"
