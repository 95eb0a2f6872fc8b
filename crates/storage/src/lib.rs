//! The `local-data` rule: a removal waits while the machine may hold the only copy of some data,
//! until a user accepts the loss by name.
//!
//! The cluster loses that data wherever it is stored, although the reset wipes only the STATE and
//! EPHEMERAL partitions. The rule does not apply to reboots, but a rollout waits for [`Recovery`].

mod affinity;
mod assessment;
mod drivers;
mod read;
mod stores;
mod trim;
mod waivers;
mod warnings;

use ichor_api::conditions::BlockedReason;
use ichor_api::names;
use ichor_api::volume::WipedVolume;
use ichor_rules::evacuation::Evacuation;
use ichor_rules::verdict::{Check, Rule};
use ichor_text::shell::Command;
use ichor_text::{count, printable};

pub use assessment::{Answer, Assessment};
pub use read::read;
pub use stores::longhorn::drain_blockers;
pub use stores::recovery::{Problem, Recovery, Unrecovered};
pub use warnings::Warning;

/// The most volumes that a message names.
const NAMED: usize = 5;

/// Data whose only known copy is on the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// The name for accepting its loss: `namespace/claim`, or `machine:volume` for a user volume.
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
    /// The volumes that are safe or not checked.
    pub others: Vec<Assessment>,
    /// How to get the data onto other machines.
    pub evacuations: Vec<Evacuation>,
    /// Whether a Longhorn volume was located by its shards.
    pub has_shards: bool,
}

impl Seen {
    fn offer(&mut self, evacuation: Evacuation) {
        if !self.evacuations.contains(&evacuation) {
            self.evacuations.push(evacuation);
        }
    }

    /// Adds the user volumes that the wipe of `machine` destroys.
    pub fn add_wiped(&mut self, machine: &str, volumes: &[WipedVolume]) {
        self.kept.extend(volumes.iter().map(|volume| Kept {
            claim: format!("{machine}:{}", volume.name),
            what: volume.cause.describe().to_owned(),
            pods: Vec::new(),
            copying: false,
        }));
    }

    /// The answer for every volume, the worst first.
    pub fn volumes(&self) -> Vec<Assessment> {
        let lost = self
            .kept
            .iter()
            .map(|kept| Assessment::new(&kept.claim, Answer::Lost, &kept.what));
        let mut all: Vec<_> = lost.chain(self.others.iter().cloned()).collect();
        all.sort_by_key(|volume| volume.verdict);
        all
    }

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
        let unchecked = seen
            .others
            .iter()
            .filter(|volume| volume.verdict == Answer::NotChecked)
            .count();
        let message = match seen.kept.len() {
            0 if !seen.unseen.is_empty() => {
                format!(
                    "local data on {machine} could not be checked for this plan; the agent checks it before draining"
                )
            }
            0 if unchecked > 0 => format!(
                "{} could not be checked, and may have data on {machine}",
                count(unchecked, "volume")
            ),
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
        "The removal continues automatically once the storage system reports healthy copies elsewhere"
    } else {
        "The removal waits until the data is moved or its loss is accepted"
    };
    Check::wait(
        Rule::LocalData,
        BlockedReason::LocalData,
        numbers,
        format!(
            "{machine} may hold the only copy of {}, which the cluster would lose: {}. {advice}",
            count(open.len(), "volume"),
            list.join("; ")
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
