#!/usr/bin/env bash
# Runs make targets in order until one fails, and prints the time of each.
#
# A target written as +NAME runs at a low priority beside the following ones. Its output comes last.
set -uo pipefail
work=$(mktemp -d) code=0 background=()
trap 'rm -rf "$work"' EXIT
row() { printf '%-11s %3d:%02d%s\n' "$1" $(($2 / 60)) $(($2 % 60)) "${3:+  $3}"; }

# Linux preempts an idle-class process immediately, whereas a niced one finishes its time slice.
low_priority=(chrt --idle 0)
"${low_priority[@]}" true 2>/dev/null || low_priority=(nice -n 19)

# restore_priority PID: acts on the process and its descendants.
restore_priority() {
  local child children
  chrt --all-tasks --other --pid 0 "$1"
  read -ra children <"/proc/$1/task/$1/children"
  for child in "${children[@]}"; do restore_priority "$child"; done
}

# run TARGET [REMARK WRAPPER...]
run() {
  local started=$SECONDS remark=${2:-} status=0
  "${@:3}" "${MAKE:-make}" --no-print-directory "$1" || status=$? remark=FAILED
  row "$1" $((SECONDS - started)) "$remark" | tee -a "$work/summary"
  return $status
}

for tier; do
  if [[ $tier == +* ]]; then
    # A background job would otherwise ignore Ctrl-C.
    (trap - INT; run "${tier#+}" 'in the background' "${low_priority[@]}") >>"$work/output" 2>&1 &
    background+=($!)
  else
    run "$tier" || { code=$?; break; }
  fi
done
if [ ${#background[@]} -gt 0 ]; then
  # On a busy host, the idle class gets almost no time. Leaving that class needs CAP_SYS_NICE.
  for job in "${background[@]}"; do restore_priority "$job" 2>/dev/null; done
  for job in "${background[@]}"; do wait "$job" || code=$?; done
  # After another tier's failure, hundreds of passed tests would hide the cause.
  grep -v ' \.\.\. ok$' "$work/output"
fi
echo
cat "$work/summary"
row total $SECONDS
exit "$code"
