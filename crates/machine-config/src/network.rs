//! Judges the network settings whose damage shows only in new connections or new pods.
//!
//! The revert of a trial and the removal of a damaging setting are not checked. A join checks only addresses and host
//! names, and waits while the new machine would get another machine's value.

pub mod cluster_dns;
pub mod firewall;
pub mod identity;
pub mod mtu;
pub mod registries;

use std::collections::BTreeSet;
use std::net::IpAddr;

use ichor_api::TalosMachine;
use ichor_rollout::stored::name_of;
use ichor_rules::membership::is_member;
use ichor_rules::owners::host;
use ichor_rules::unique::is_of_one_cluster;
use serde_json::Value;

use crate::ParsedPatch;

/// A check that `spec.allow` can skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// The firewall of a control plane admits the other etcd members.
    Etcd,
    /// The firewall of a control plane lets workers request their Talos API certificates.
    Trustd,
    /// The firewall lets the API servers reach the kubelet.
    Kubelet,
    /// The firewall of a control plane lets every machine reach the API server.
    ApiServer,
    /// The firewall lets the control planes forward requests to the Talos API.
    Apid,
    /// No static address or host name is on several machines.
    SharedIdentity,
    /// The link with the machine's address gets no jumbo frames.
    Mtu,
    /// A new cluster DNS address responds.
    ClusterDns,
    /// The kubelet keeps the extra mounts that are in use.
    KubeletMounts,
}

impl Check {
    pub(crate) const ALL: [Self; 9] = [
        Self::Etcd,
        Self::Trustd,
        Self::Kubelet,
        Self::ApiServer,
        Self::Apid,
        Self::SharedIdentity,
        Self::Mtu,
        Self::ClusterDns,
        Self::KubeletMounts,
    ];

    /// The item of `spec.allow`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "firewall.etcd",
            Self::Trustd => "firewall.trustd",
            Self::Kubelet => "firewall.kubelet",
            Self::ApiServer => "firewall.apiServer",
            Self::Apid => "firewall.apid",
            Self::SharedIdentity => "sharedIdentity",
            Self::Mtu => "mtu",
            Self::ClusterDns => "clusterDNS",
            Self::KubeletMounts => "machine.kubelet.extraMounts",
        }
    }

    /// Whether any patch of `machine` skips the check. The change itself may be the deletion of a patch.
    pub fn is_skipped(self, patches: &[ParsedPatch], machine: &TalosMachine) -> bool {
        let reaching = patches.iter().filter(|parsed| parsed.reaches(machine));
        let mut names = reaching.flat_map(|parsed| &parsed.patch.spec.allow);
        names.any(|name| name == self.name())
    }
}

/// A machine in the network.
#[derive(Clone, Debug)]
pub struct Host {
    name: String,
    is_control_plane: bool,
    /// The name of its Node.
    pub node: Option<String>,
    /// Its known addresses.
    pub addresses: BTreeSet<IpAddr>,
}

impl Host {
    /// The facts in the TalosMachine.
    pub fn of(machine: &TalosMachine) -> Self {
        let identity = machine.identity();
        let addresses = identity
            .etcd_peer_urls
            .iter()
            .chain([&machine.spec.address]);
        Self {
            name: name_of(machine).to_owned(),
            is_control_plane: machine.is_control_plane(),
            addresses: addresses.filter_map(|a| host(a).parse().ok()).collect(),
            node: identity.node_name,
        }
    }
}

/// The network around one machine.
#[derive(Clone, Debug)]
pub struct Surroundings {
    /// The machine.
    pub host: Host,
    /// The other members of its cluster that connect to it.
    pub peers: Vec<Host>,
    /// The machine's links. Empty if they are unknown.
    pub links: Vec<mtu::Link>,
}

impl Surroundings {
    /// The facts in the TalosMachines.
    pub fn of<'m>(machine: &TalosMachine, all: impl IntoIterator<Item = &'m TalosMachine>) -> Self {
        let is_peer = |other: &&TalosMachine| {
            (machine.is_control_plane() || other.is_control_plane())
                && name_of(other) != name_of(machine)
                && is_of_one_cluster(other, machine)
                && is_member(other)
        };
        Self {
            host: Host::of(machine),
            peers: all.into_iter().filter(is_peer).map(Host::of).collect(),
            links: Vec::new(),
        }
    }
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) fn texts(list: &Value) -> impl Iterator<Item = &str> {
    items(list).filter_map(Value::as_str)
}
