//! Tests against real third-party programs. `make test` does not run them.
//!
//! # Coverage on real Talos
//!
//! Both environments run Talos built from source. `make real-talos` and `make cluster-test` use containers. The QEMU
//! machine uses Debian's kernel and tools, and joins control planes in containers. Only `make cluster-test` has real
//! kubelets; in QEMU, a stand-in reports the static pods as Ready. "The proxy" is `support/go/talos/lab/hardware.go`.
//!
//! | Behavior | Containers | QEMU |
//! |---|---|---|
//! | The agent as pods, with Secret or Talos ServiceAccount credentials | Yes | No |
//! | Registering and joining machines | Yes | Yes |
//! | `status` and `plan` | Yes | No |
//! | Detecting frozen or stopped etcd, and lost quorum | Yes | No |
//! | Draining and leaving etcd | Yes | Yes |
//! | Transferring etcd leadership | Yes | No |
//! | Wiping and returning to maintenance mode | No | Yes |
//! | Resuming after an agent crash | No | After the leave and the reset |
//! | Immediate, trial, staged and reverted patches | Yes | No |
//! | Rolling back a route that disconnects the machine | Yes | Yes |
//! | Keeping and reverting API server flags, reverting kubelet flags | Yes | No |
//! | Removing a control plane that lost power | Yes | No |
//! | Reboot, also under the agent's own pods | Through the proxy | Without the pods |
//! | Power loss during a reboot, reverting a failed boot | Through the proxy | No |
//! | Upgrading and rolling back Talos | From 1.13 to 1.14, through the proxy | A patch release, with Talos' installer |
//! | Upgrading Kubernetes | From 1.33.4 to 1.34.3, on up to three nodes with Talos 1.14 | No |
//! | Rescuing and restoring etcd | Without the wipe | Yes |
//! | Rebooting and upgrading workers | Through the proxy | No |
//! | Stopping at a broken pod network, waiting for an extension's patch | Through the proxy | No |
//! | Upgrading and rebooting on Cilium 1.20, with the network policies and without kube-proxy | Through the proxy | No |
//! | A frozen API server, a blocked peer port, a full etcd, and a firewall rule that breaks Flannel or Cilium | Yes | No |
//! | Random power cuts, freezes and partitions during reboots, trials and an upgrade | Through the proxy | No |
//! | A wrong firewall, address, MTU, `clusterDNS`, mirror or CA, and a repair during a reboot | Yes | No |
//! | A wrong proxy, trusted roots, and a registry password on Talos 1.13 | Through the proxy | No |
//! | Moving the API server and the kubelet to their documents | Yes | No |
//! | Moving the virtual IP | Yes | No |
//! | Importing patches, changing a setting's form, labeling and tainting workers | Yes | No |
//! | Shutdown | Through the proxy | No |
//! | Observe mode, rotating both CAs, and defragmenting etcd | Yes | No |
//! | Lost responses, cluster deletion | No | No |

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

mod backup;
mod ceph;
mod cluster;
mod gitops;
mod install;
mod monitoring;
mod platforms;
mod real_talos;
mod renovate;
