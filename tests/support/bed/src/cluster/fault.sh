#!/usr/bin/env bash
# Begins or ends a fault in the lab whose shell this is. For the usage: fault --help
set -euo pipefail
request=$(mktemp "$HOME/.faults/XXXXXX")
echo "$*" >"$request"
mv "$request" "$request.request"
while [ -e "$request.request" ]; do sleep 0.2; done
cat "$request".*
[ -e "$request.done" ]
