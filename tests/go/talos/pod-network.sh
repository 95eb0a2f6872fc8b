#!/usr/bin/env bash
# Prepares a node that was just started for running pods. The network resembles flannel's host-gw
# mode: node N has the pod subnet 10.244.N.0/24 and a route to each other node's.
#
# Usage, inside the lab: pod-network.sh N PID      (PID is that of the `node` program)
set -euo pipefail
n=$1 pid=$2
for other in {1..8}; do
  [ "$other" = "$n" ] || ip -n "cp-$n" route add "10.244.$other.0/24" via "10.77.0.1$other"
done
# Connections to the Kubernetes and Talos APIs keep the pod's address, so that a test can find them.
ip netns exec "cp-$n" nft -f - <<'NFT'
table ip pods {
  chain out {
    type nat hook postrouting priority 101
    tcp dport { 6443, 50000 } return
    ip saddr 10.244.0.0/16 ip daddr != 10.244.0.0/16 masquerade
  }
}
NFT

# Talos mounts a tmpfs on /etc/cni during startup.
until init=$(pgrep -P "$pid") && grep -q ' /etc/cni ' "/proc/$init/mounts"; do
  kill -0 "$pid"
  sleep 0.5
done
root=/proc/$init/root
ln -s null "$root/dev/kmsg" # The kubelet does not start without it.
mkdir -p "$root/etc/cni/net.d"
cat >"$root/etc/cni/net.d/10-lab.conflist" <<JSON
{"cniVersion": "1.0.0", "name": "lab", "plugins": [{
  "type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "10.244.$n.0/24", "dataDir": "/run/cni-addresses"}}]}
JSON
