#!/usr/bin/env bash
# Records docs/upgrade.svg: an upgrade on a playground. Requires python3, and `make programs` first.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

if [ "${1:-}" = session ]; then
  printf '\e[2m# Simulated machines\e[0m\n\e[1m$ kubectl ichor upgrade -w\e[0m\n'
  sleep 1
  kubectl ichor upgrade -w
  sleep 1
  exit
fi

playground=${PLAYGROUND:-../../target/debug/playground}
state=$(mktemp -d)
"$playground" up --state "$state" --talos 1.13 --backups --divide-durations 10 >"$state/ready" &
up=$!
trap 'kill $up; wait $up; rm -rf "$state"' EXIT
python3 -m venv "$state/venv"
"$state/venv/bin/pip" --quiet install termtosvg-ng==1.4.1
until [ -s "$state/ready" ]; do kill -0 $up; sleep 1; done

export KUBECONFIG=$state/kubeconfig PATH=$state/bin:$PATH
kubectl patch tcl demo --type merge -p '{"spec":{"talos":{"version":"v1.14.1"},"kubernetes":{"version":"v1.37.0"}}}'

# The recording ends when its input does, so keep that open.
mkfifo "$state/keys"
exec 3<>"$state/keys"
TERM=xterm "$state/venv/bin/termtosvg" record "$state/cast" -c './picture.sh session' -g 110x16 <&3
# Viewers without animation show the first frame, so the command must be there from the start.
sed -i '2s/^\[[^,]*,/[0,/' "$state/cast"
"$state/venv/bin/termtosvg" render "$state/cast" ../upgrade.svg -M 300 -D 5000 -t gjm8
