//! Decides whether a PersistentVolume holds data, and whether it is tied to a machine.
//!
//! After a Node is deleted, a local volume on a data disk is matched only by the Node's name.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::machine::MachineIdentity;
use ichor_k8s::conditions::is_ready;
use ichor_rules::drain::claims_of;
use ichor_rules::drain::workloads::node_of;
use k8s_openapi::api::core::v1::{Node, NodeSelectorTerm, PersistentVolume, Pod};
use kube::ResourceExt as _;

use crate::drivers::{Location, location};

/// The names and labels by which volumes select the machine, now or before a rename.
#[derive(Debug)]
pub(crate) struct Here {
    names: BTreeSet<String>,
    labels: Vec<BTreeMap<String, String>>,
}

impl Here {
    pub(crate) fn new(name: &str, identity: &MachineIdentity, nodes: &[Node]) -> Self {
        let recorded = identity.former_node_names.iter().chain(&identity.node_name);
        let mut names: BTreeSet<_> = recorded.cloned().chain([name.to_owned()]).collect();
        // A rename from before the machine's adoption has left only a Node behind.
        let is_left_behind = |node: &Node| {
            let uuids = system_uuid(node).zip(identity.hardware_uuid.as_ref());
            !is_ready(node) && uuids.is_some_and(|(uuid, known)| uuid.eq_ignore_ascii_case(known))
        };
        let own: Vec<_> = nodes
            .iter()
            .filter(|node| names.contains(&node.name_any()) || is_left_behind(node))
            .collect();
        names.extend(own.iter().flat_map(|node| names_of(node)).cloned());
        Self {
            names,
            labels: own.iter().map(|node| node.labels().clone()).collect(),
        }
    }

    /// Leaves out the earlier names under which other machines now run. `name` is the current one.
    pub(crate) fn without_successors(mut self, name: &str, nodes: &[Node]) -> Self {
        let current = nodes.iter().find(|node| node.name_any() == name);
        let uuid = current.and_then(system_uuid);
        let is_other = |node: &&Node| is_ready(node) && uuid.is_some() && system_uuid(node) != uuid;
        for other in nodes.iter().filter(is_other) {
            self.names.remove(&other.name_any());
        }
        self
    }

    /// Whether `name` is a Node name or a host name of the machine.
    pub(crate) fn is(&self, name: &str) -> bool {
        self.names.contains(name)
    }
}

fn system_uuid(node: &Node) -> Option<&String> {
    Some(&node.status.as_ref()?.node_info.as_ref()?.system_uuid)
}

/// The Node's name and its host name.
pub(crate) fn names_of(node: &Node) -> impl Iterator<Item = &String> {
    node.metadata.name.iter().chain(node.labels().get(HOSTNAME))
}

/// The terms of the volume's node affinity.
fn terms(volume: &PersistentVolume) -> Option<&[NodeSelectorTerm]> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    Some(&affinity.required.as_ref()?.node_selector_terms)
}

/// The term of the volume's node affinity, if there is exactly one.
pub(crate) fn sole_term(volume: &PersistentVolume) -> Option<&NodeSelectorTerm> {
    terms(volume).filter(|terms| terms.len() == 1)?.first()
}

/// The key and the values of each requirement with the operator `In`.
fn selected(term: &NodeSelectorTerm) -> impl Iterator<Item = (&String, &[String])> {
    let all = term.match_fields.iter().chain(&term.match_expressions);
    all.flatten()
        .filter(|e| e.operator == "In")
        .map(|e| (&e.key, e.values.as_deref().unwrap_or_default()))
}

/// The Node to which `volume` is tied, if there is exactly one.
pub(crate) fn sole_node<'n>(volume: &PersistentVolume, nodes: &'n [Node]) -> Option<&'n Node> {
    selected(sole_term(volume)?).find_map(|(key, values)| match values {
        [value] => nodes.iter().find(|node| {
            names_of(node).any(|name| name == value)
                || (key == ZFS_NODE && node.labels().get(ZFS_NODE) == Some(value))
        }),
        _ => None,
    })
}

/// The user chooses a value for each Node.
const ZFS_NODE: &str = "openebs.io/nodeid";
pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";

pub(crate) fn phase_of(volume: &PersistentVolume) -> Option<&str> {
    volume.status.as_ref()?.phase.as_deref()
}

/// The claim that a volume is or was bound to, if its data is kept. An unclaimed volume has no data,
/// and one that is released without `Retain` is being deleted.
pub(crate) fn claim_of(volume: &PersistentVolume) -> Option<(&str, &str)> {
    let spec = volume.spec.as_ref()?;
    let retained = spec.persistent_volume_reclaim_policy.as_deref() == Some("Retain");
    let held = match phase_of(volume) {
        Some("Released" | "Failed") => retained,
        // A volume that is reserved for a claim may hold restored data before it is bound.
        _ => true,
    };
    let claim = spec.claim_ref.as_ref().filter(|_| held)?;
    Some((claim.namespace.as_deref()?, claim.name.as_deref()?))
}

/// Whether `volume` is accessible only from this Node, which therefore holds its data.
///
/// Each driver uses its own topology key, but the value is the Node's name, unlike a zone's. A
/// local, hostPath or ZFS volume may select the Node by any of its labels.
pub(crate) fn only_on(volume: &PersistentVolume, here: &Here) -> bool {
    let is_path = matches!(location(volume), Location::Local);
    let terms = terms(volume).unwrap_or_default();
    let is_here = |term: &NodeSelectorTerm| {
        let all: Vec<_> = selected(term).collect();
        let named = |(_, values): &(&String, &[String])| match values {
            [value] => here.is(value),
            _ => false,
        };
        let labelled = |(key, values): &(&String, &[String])| {
            let mut labels = here.labels.iter().filter_map(|labels| labels.get(*key));
            labels.any(|label| values.contains(label))
        };
        all.iter().any(named) || (is_path && !all.is_empty() && all.iter().all(labelled))
    };
    !terms.is_empty() && terms.iter().all(is_here)
}

/// Whether `volume` is a directory on whichever Node its pod runs on.
pub(crate) fn is_anywhere(volume: &PersistentVolume) -> bool {
    let spec = volume.spec.as_ref();
    spec.is_some_and(|s| s.host_path.is_some() && s.node_affinity.is_none())
}

/// The names of the `pods` that use the claim, and whether one of them runs on this Node.
pub(crate) fn use_of(pods: &[Pod], claim: &str, here: &Here) -> (Vec<String>, bool) {
    let uses_claim = |pod: &&Pod| claims_of(pod).any(|name| name == claim);
    let users = || pods.iter().filter(uses_claim);
    let names = users().filter_map(|pod| pod.metadata.name.clone());
    let runs_here = users().filter_map(node_of).any(|node| here.is(node));
    (names.collect(), runs_here)
}
