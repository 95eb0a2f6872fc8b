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

use ichor_rules::drain::claims_of;
use ichor_rules::verdict::{Check, Rule};
use ichor_text::shell::Command;
use ichor_text::{count, printable};

pub use read::read;
pub use stores::recovery::{Recovery, Unrecovered};
pub use stores::replicas::drain_blockers;

/// The most volumes that a message names.
const NAMED: usize = 5;

/// Data whose only known copy is on the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// The name for accepting its loss: `namespace/claim`.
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

/// The result of inspecting the machine's local data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// The data that only this machine stores.
    pub kept: Vec<Kept>,
    /// The resources that could not be read, with the cause.
    pub unseen: Vec<String>,
}

impl Seen {
    /// The data whose loss is not covered by `accepted`, the annotation `accept-data-loss`.
    pub fn open(&self, accepted: &str) -> Vec<&Kept> {
        let is_open = |kept: &&Kept| {
            !accepted.split(',').map(str::trim).any(|name| {
                name == "*" || name == kept.claim || self.alone_is_called(name, &kept.claim)
            })
        };
        self.kept.iter().filter(is_open).collect()
    }

    /// Whether `claim` is the only claim called `name` in any namespace.
    fn alone_is_called(&self, name: &str, claim: &str) -> bool {
        let called = |claim: &str| claim.rsplit_once('/').is_some_and(|(_, last)| last == name);
        let mut others = self.kept.iter().filter(|k| k.claim != claim);
        called(claim) && !others.any(|k| called(&k.claim))
    }
}

/// The local data rule. `accepted` is the machine's annotation `accept-data-loss`.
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

/// The result when the machine's local data cannot be determined.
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

/// The name and labels by which volumes select the machine's Node.
#[derive(Clone, Debug, Default)]
struct Here {
    name: String,
    labels: BTreeMap<String, String>,
}

const HOSTNAME: &str = "kubernetes.io/hostname";

fn phase_of(volume: &PersistentVolume) -> Option<&str> {
    volume.status.as_ref()?.phase.as_deref()
}

/// The claim that a volume is or was bound to, if its data is kept. An unbound volume has no data,
/// and one that is released without `Retain` is being deleted.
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

/// Whether `volume` is accessible only from this Node, which therefore holds its data.
///
/// Each driver uses its own topology key, but the value is the Node's name, unlike a zone's. A
/// local or hostPath volume may select the Node by any of its labels.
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

/// Whether `volume` is a directory on whichever Node its pod runs on.
fn is_anywhere(volume: &PersistentVolume) -> bool {
    let spec = volume.spec.as_ref();
    spec.is_some_and(|s| s.host_path.is_some() && s.node_affinity.is_none())
}

/// The names of the `pods` that use the claim, and whether one of them runs on this Node.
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
