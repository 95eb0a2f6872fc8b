//! Settings that leave a machine reachable, but stop its etcd member or, on a worker, its kubelet.
//!
//! | The configuration has | The fault begins | The fault ends |
//! |---|---|---|
//! | The text `breaks-now` | Immediately | With its removal |
//! | The text `breaks-after-boot` | At the next boot | With its removal |
//! | The text `breaks-whole-boot` | At the next boot | At a boot without it |
//!
//! As on real Talos, a closed peer port, or an MTU that the network drops, spares etcd's open
//! connections, and so acts like `breaks-after-boot`. The same holds for a control plane's address on
//! another machine, and for a worker to which every control plane closes the API server's port.

use super::node::{Node, Role};
use super::{lock, network};

#[derive(Debug, Default)]
pub(super) struct Defects {
    boot_id: String,
    has_never_connected: bool,
    lasts_whole_boot: bool,
    is_active: bool,
}

impl Node {
    /// Follows the active configuration. Returns whether the kubelet fails.
    pub(super) fn sync_defects(&self) -> bool {
        let (config, is_worker) = (self.active_config(), self.role == Role::Worker);
        let cannot_connect = config.contains("breaks-after-boot")
            || (!is_worker && self.lacks_peers(&config))
            || self.is_shut_out(&config);
        let mut inner = lock(&self.inner);
        let boot_id = inner.boot_id.clone();
        let state = &mut inner.defects;
        if state.boot_id != boot_id {
            (state.boot_id, state.has_never_connected) = (boot_id, true);
            state.lasts_whole_boot = config.contains("breaks-whole-boot");
        }
        state.has_never_connected &= cannot_connect;
        let is_active =
            state.has_never_connected || state.lasts_whole_boot || config.contains("breaks-now");
        let has_changed = std::mem::replace(&mut state.is_active, is_active) != is_active;
        drop(inner);
        if has_changed && !is_worker {
            self.etcd.isolate(is_active);
        }
        is_active && is_worker
    }

    /// The Node's address. The kubelet takes the lowest one, even if another machine has it too.
    pub fn node_address(&self) -> std::net::Ipv4Addr {
        let mut all = network::addresses(&self.active_config());
        all.retain(std::net::Ipv4Addr::is_loopback);
        all.into_iter().fold(self.address(), Ord::min)
    }

    /// Whether the machine routes a control plane's address to itself, or reaches no API server.
    fn is_shut_out(&self, config: &str) -> bool {
        let (taken, address) = (network::addresses(config), self.address());
        self.cluster().is_some_and(|cluster| {
            let others = cluster.nodes.iter().filter(|node| node.name != self.name);
            let servers: Vec<_> = others.filter(|node| node.is_control_plane()).collect();
            let is_closed = |config: String| {
                config.contains("6443") && network::closes_api_port(&config, address)
            };
            servers.iter().any(|node| taken.contains(&node.address()))
                || (self.role == Role::Worker
                    && !servers.is_empty()
                    && servers.iter().all(|node| is_closed(node.active_config())))
        })
    }

    /// One end of a connection with a small MTU, or with an open port, is enough for etcd.
    fn lacks_peers(&self, config: &str) -> bool {
        let is_shared = |has_fault: fn(&str) -> bool| {
            self.cluster()
                .filter(|_| has_fault(config))
                .is_some_and(|cluster| {
                    let members = cluster.nodes.iter().filter(|node| node.is_control_plane());
                    members.clone().count() > 1
                        && members
                            .map(|node| node.active_config())
                            .all(|c| has_fault(&c))
                })
        };
        is_shared(network::drops_frames) || is_shared(network::closes_peer_port)
    }
}
