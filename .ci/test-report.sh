#!/usr/bin/env bash
# Filters the output of `cargo test`. Fails if no test passed, which cargo reports as success.
status=1 cause="no test matches the filter, or the build failed"
while IFS= read -r line; do
  case $line in
  # The harness counts the time that a test is queued for a bed.
  *" has been running for over "* | *" ... ignored, make proof: "*) continue ;;
  "test result: ok. "[1-9]* | *": test") status=0 ;;
  "test result: FAILED."*) cause="the tests failed" ;;
  esac
  printf '%s\n' "$line"
done
[ "$status" = 0 ] || echo "error: $cause" >&2
exit "$status"
