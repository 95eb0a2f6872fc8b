//! The `local-data` rule: a removal waits while the machine may hold the only copy of some data,
//! until a user accepts the loss by name.
//!
//! The cluster loses that data wherever it is stored, although the reset wipes only the STATE and
//! EPHEMERAL partitions. The rule does not apply to reboots, but a rollout waits for [`Recovery`].

mod read;
mod stores;

use std::collections::BTreeMap;

use ichor_api::conditions::BlockedReason;
use ichor_api::names;
use k8s_openapi::api::core::v1::{NodeSelectorTerm, PersistentVolume, Pod};

use crate::drain::claims_of;
use crate::shell::Command;
use crate::text::{count, printable};
use crate::verdict::{Check, Rule};

pub use read::read;
pub use stores::recovery::{Recovery, Unrecovered};

/// How many are named in a sentence.
const NAMED: usize = 5;

/// Data whose only copy is on the machine, as far as can be told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// What a person accepts its loss by: `namespace/claim`.
    pub claim: String,
    /// Which volume, and what is known of other copies.
    pub what: String,
    /// The pods that use it.
    pub pods: Vec<String>,
    /// Whether other copies are being made, so that waiting helps.
    pub copying: bool,
}

impl std::fmt::Display for Kept {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({}", printable(&self.claim), printable(&self.what))?;
        match self.pods.as_slice() {
            [] => {}
            [pod] => write!(f, ", used by pod {pod}")?,
            pods => write!(f, ", used by pods {}", pods.join(", "))?,
        }
        f.write_str(")")
    }
}

/// What could be seen of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// What only this machine keeps.
    pub kept: Vec<Kept>,
    /// What could not be looked at, and why.
    pub unseen: Vec<String>,
}

impl Seen {
    /// What nobody has accepted the loss of. `accepted`: the machine's annotation
    /// `accept-data-loss`.
    pub fn open(&self, accepted: &str) -> Vec<&Kept> {
        let is_open = |kept: &&Kept| {
            !accepted.split(',').map(str::trim).any(|name| {
                name == "*" || name == kept.claim || self.alone_is_called(name, &kept.claim)
            })
        };
        self.kept.iter().filter(is_open).collect()
    }

    /// Whether `claim` alone has this name, whatever its namespace.
    fn alone_is_called(&self, name: &str, claim: &str) -> bool {
        let called = |claim: &str| claim.rsplit_once('/').is_some_and(|(_, last)| last == name);
        let mut others = self.kept.iter().filter(|k| k.claim != claim);
        called(claim) && !others.any(|k| called(&k.claim))
    }
}

/// The rule. `accepted`: the machine's annotation `accept-data-loss`.
pub fn local_data(machine: &str, seen: &Seen, accepted: &str) -> Check {
    let numbers = i64::try_from(seen.kept.len()).ok().map(|n| (n, 0));
    let open = seen.open(accepted);
    if open.is_empty() {
        let message = match seen.kept.len() {
            0 if !seen.unseen.is_empty() => {
                format!(
                    "local data on {machine} could not be checked for this plan; the agent checks it before draining"
                )
            }
            0 => format!("no volume has its only copy on {machine}"),
            n => format!(
                "data loss on {machine} is accepted for {}",
                count(n, "volume")
            ),
        };
        return Check::proceed(Rule::LocalData, numbers, message);
    }
    let mut list: Vec<String> = open.iter().take(NAMED).map(ToString::to_string).collect();
    if let more @ 1.. = open.len().saturating_sub(NAMED) {
        list.push(format!("{more} more"));
    }
    let advice = if open.iter().all(|kept| kept.copying) {
        "The removal continues automatically once the storage system reports healthy copies elsewhere. To accept the loss instead"
    } else {
        "Back up or move the data, then confirm that this machine's copy may be lost"
    };
    Check::wait(
        Rule::LocalData,
        BlockedReason::LocalData,
        numbers,
        format!(
            "{machine} may hold the only copy of {}, which the cluster would lose: {}. {advice}: {}",
            count(open.len(), "volume"),
            list.join("; "),
            Command::new("kubectl ichor remove").arg(machine)
        ),
    )
}

/// Where it cannot be told what the machine keeps.
pub fn cannot_tell(machine: &str, seen: &Seen) -> Check {
    Check::wait(
        Rule::LocalData,
        BlockedReason::LocalData,
        None,
        format!(
            "cannot determine whether {machine} holds the only copy of any data, because the agent cannot read {}. Restore the agent's access, or accept any data loss: {}",
            seen.unseen.join("; "),
            Command::new("kubectl annotate")
                .object("tm", machine)
                .arg(format_args!("{}=*", names::ACCEPT_DATA_LOSS))
                .words("--overwrite")
        ),
    )
}

/// The machine's Node, as volumes name it.
#[derive(Clone, Debug, Default)]
struct Here {
    name: String,
    labels: BTreeMap<String, String>,
}

const HOSTNAME: &str = "kubernetes.io/hostname";

fn phase_of(volume: &PersistentVolume) -> Option<&str> {
    volume.status.as_ref()?.phase.as_deref()
}

/// The claim that a volume is or was bound to, while its data is kept: an unbound volume holds
/// none, and one that is released without `Retain` is being deleted.
fn claim_of(volume: &PersistentVolume) -> Option<(&str, &str)> {
    let spec = volume.spec.as_ref()?;
    let retained = spec.persistent_volume_reclaim_policy.as_deref() == Some("Retain");
    let held = match phase_of(volume) {
        Some("Available") => false,
        Some("Released" | "Failed") => retained,
        // Bound, or claimed with a status that is not written yet.
        _ => true,
    };
    let claim = spec.claim_ref.as_ref().filter(|_| held)?;
    Some((claim.namespace.as_deref()?, claim.name.as_deref()?))
}

/// Whether `volume` can be reached from this Node alone: then that is where its data lies.
///
/// Each driver names the Node under a key of its own, but by its name; a zone has another one.
/// A volume that is itself a path on a Node may tell the Node by any of its labels.
fn only_on(volume: &PersistentVolume, here: &Here) -> bool {
    let Some(spec) = &volume.spec else {
        return false;
    };
    let is_path = spec.local.is_some() || spec.host_path.is_some();
    let terms = spec
        .node_affinity
        .as_ref()
        .and_then(|a| a.required.as_ref())
        .map_or(&[][..], |required| &required.node_selector_terms);
    let is_here = |term: &NodeSelectorTerm| {
        let fields = term.match_fields.iter().flatten();
        let all: Vec<_> = fields
            .chain(term.match_expressions.iter().flatten())
            .filter(|e| e.operator == "In")
            .map(|e| (&e.key, e.values.as_deref().unwrap_or_default()))
            .collect();
        let named = |(_, values): &(&String, &[String])| match values {
            [value] => *value == here.name || Some(value) == here.labels.get(HOSTNAME),
            _ => false,
        };
        let labelled = |(key, values): &(&String, &[String])| {
            let label = here.labels.get(*key);
            label.is_some_and(|label| values.contains(label))
        };
        all.iter().any(named) || (is_path && !all.is_empty() && all.iter().all(labelled))
    };
    !terms.is_empty() && terms.iter().all(is_here)
}

/// Whether `volume` is a directory of whichever Node its pod runs on.
fn is_anywhere(volume: &PersistentVolume) -> bool {
    let spec = volume.spec.as_ref();
    spec.is_some_and(|s| s.host_path.is_some() && s.node_affinity.is_none())
}

/// The names of those of `pods` that use the claim, and whether one of them runs here.
fn use_of(pods: &[Pod], claim: &str, here: &Here) -> (Vec<String>, bool) {
    let users: Vec<&Pod> = pods
        .iter()
        .filter(|pod| claims_of(pod).any(|name| name == claim))
        .collect();
    let runs_here = |pod: &&Pod| {
        let spec = pod.spec.as_ref();
        spec.and_then(|s| s.node_name.as_deref()) == Some(&here.name)
    };
    (
        users
            .iter()
            .filter_map(|p| p.metadata.name.clone())
            .collect(),
        users.iter().any(runs_here),
    )
}
