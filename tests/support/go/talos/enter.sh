#!/bin/bash
# enter.sh PROGRAM [ARG…]: runs PROGRAM in new network, mount and process namespaces, in which
# Talos nodes can run. All processes in them end with PROGRAM. Several labs can run at a time,
# and the host's network does not change.
# It fails with the name of any missing prerequisite. Without PROGRAM, it only checks them.
# If ICHOR_LAB_LOGS names a directory, the logs are copied there at the end.
missing() { echo "error: cannot run real Talos nodes: $*" >&2; exit 1; }
[ "$(id -u)" = 0 ] || missing "root is required"
for program in ip unshare setpriv; do command -v $program >/dev/null || missing "$program is not installed"; done
tree=$(awk '$3 == "cgroup2" {print $2; exit}' /proc/self/mounts)
[ -n "$tree" ] || missing "no cgroup2 is mounted"
unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc ip link add v0 type veth peer name v1 2>/dev/null ||
  missing "namespaces, mounts or veth devices are refused"
[ $# != 0 ] || exit 0
# Build first, because the namespaces have no access to the network.
ICHOR_TALOS=$("$(dirname "$0")/../build-talos.sh") || exit 1
TMPDIR=$(mktemp -d)
ICHOR_CGROUP=$tree/$(basename "$TMPDIR")
export ICHOR_TALOS TMPDIR ICHOR_CGROUP
end() {
  for _ in {1..50}; do
    find "$tree" -path "$ICHOR_CGROUP*" -depth -type d -exec rmdir {} + 2>/dev/null
    compgen -G "$ICHOR_CGROUP*" >/dev/null || break
    sleep 0.1
  done
  if [ -n "${ICHOR_LAB_LOGS:-}" ]; then
    (cd "$TMPDIR/nodes" && cp -r logs/. "$ICHOR_LAB_LOGS" && cp -r --parents -t "$ICHOR_LAB_LOGS" ./{cp,worker}-*/var/log/*.log) 2>/dev/null
  fi
  rm -rf "$TMPDIR"
}
trap end EXIT
trap 'kill -KILL $!' INT TERM HUP
(
  # The host's PID of a process in the lab's network namespace, for nsenter.
  export ICHOR_LAB_PID=$BASHPID
  exec setpriv --pdeathsig KILL unshare --net --mount --pid --fork --kill-child --mount-proc bash -c '
    mount -t tmpfs run /run; ip link set lo up
    # Without a fixed address, the bridge changes it when a node is added or removed.
    ip link add br0 address 02:00:00:77:01:00 type bridge; ip addr add 10.77.0.1/24 dev br0; ip link set br0 up
    "$@"; exit $?' enter "$@"
) &
wait $!
