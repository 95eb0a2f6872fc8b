#!/usr/bin/env bash
# Filters the output of `cargo test`. Fails if no test passed, which cargo reports as success.
status=1
while IFS= read -r line; do
  case $line in
  # The harness counts the time that a test is queued for a bed.
  *" has been running for over "* | *" ... ignored, make proof: "*) continue ;;
  "test result: ok. "[1-9]*) status=0 ;;
  esac
  printf '%s\n' "$line"
done
[ "$status" = 0 ] || echo "error: the tests failed, or no test matches the filter" >&2
exit "$status"
