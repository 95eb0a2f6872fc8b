#!/bin/bash
# Runs the agent from the unpacked IMAGE as a kubelet would: as USER, on a read-only root, with the
# pod's environment, service account and DNS. The kubeconfig argument is not passed on. Its server
# and token become the in-cluster configuration.
set -euo pipefail
config=${ICHOR_KUBECONFIG:-} arguments=()
while [ $# -gt 0 ]; do
  if [ "$1" = --kubeconfig ]; then config=$2; shift; else arguments+=("$1"); fi
  shift
done
field() { sed -n "s/^ *$1: //p" "$config" | tr -d '\n'; }
root=$config.root account=$config.root/var/run/secrets/kubernetes.io/serviceaccount
rm -rf "$root"
cp -R IMAGE "$root"
mkdir -p "$account" "$root/dev"
field token >"$account/token"
field certificate-authority-data | base64 -d >"$account/ca.crt"
field namespace >"$account/namespace"
printf 'nameserver %s\nsearch ichor-system.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n' DNS >"$root/etc/resolv.conf"
server=$(field server)
mapfile -t own < <(env | grep -E '^(POD_|NODE_NAME=|ICHOR_OVERRIDE)')
# shellcheck disable=SC2016
exec unshare --mount bash -c 'mount --bind "$0" "$0" && mount --bind /dev "$0/dev" && mount -o remount,bind,ro "$0" && cd / && exec "$@"' "$root" \
  env -i "${own[@]}" KUBERNETES_SERVICE_HOST=kubernetes.default.svc "KUBERNETES_SERVICE_PORT=${server##*:}" \
  /usr/sbin/chroot --userspec=USER --groups= "$root" /ichor-agent "${arguments[@]}"
