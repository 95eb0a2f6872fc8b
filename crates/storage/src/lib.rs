//! The `local-data` rule: a removal waits while the machine may hold the only copy of some data,
//! until a user accepts the loss by name.
//!
//! The cluster loses that data wherever it is stored, although the reset wipes only the STATE and
//! EPHEMERAL partitions. The rule does not apply to reboots, but a rollout waits for [`Recovery`].

mod affinity;
mod assessment;
mod directories;
mod drivers;
mod read;
mod stores;
mod trim;
mod uses;
mod waivers;
mod warnings;

use ichor_api::conditions::BlockedReason;
use ichor_api::names;
use ichor_api::volume::WipedVolume;
use ichor_rules::evacuation::Evacuation;
use ichor_rules::verdict::{Check, Rule};
use ichor_text::shell::Command;
use ichor_text::{abridged, count, printable};
use itertools::Itertools as _;

pub use assessment::{Answer, Assessment};
pub use directories::{SEARCHED, top_directory};
pub use read::read;
pub use stores::longhorn::drain_blockers;
pub use stores::recovery::{Problem, Recovery, Unrecovered};
pub use uses::{PathUse, User, host_paths, uses};
pub use warnings::Warning;

/// The most volumes that a message names.
const NAMED: usize = 5;

/// Data whose only known copy is on the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// The name for accepting its loss: `namespace/claim`, `machine:volume` or `machine:/directory`.
    pub claim: String,
    /// Which volume, and what is known of other copies.
    pub what: String,
    /// The pods that use it.
    pub pods: Vec<String>,
    /// Whether other copies are being made, so that waiting helps.
    pub copying: bool,
}

impl Kept {
    fn new(claim: String, what: String, copying: bool) -> Self {
        Self {
            claim,
            what,
            pods: Vec::new(),
            copying,
        }
    }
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

/// A Ceph pool that spans more hosts than would keep OSDs. Ceph cannot restore its missing copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnfitPool {
    /// The name for accepting that: `namespace/pool:redundancy`. It waives no other check.
    pub name: String,
    /// Which pool, and the effect.
    pub message: String,
    /// Whether no redundancy would remain, or I/O would stop. Otherwise the removal only warns.
    pub needs_consent: bool,
}

/// The result of inspecting the machine's local data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// The data that only this machine stores.
    pub kept: Vec<Kept>,
    /// The bound claims whose directory the wipe erases.
    pub emptied: std::collections::BTreeSet<String>,
    /// The Ceph pools that need the machine as a host.
    pub pools: Vec<UnfitPool>,
    /// The resources that could not be read, with the cause.
    pub unseen: Vec<String>,
    /// The volumes that are safe or not checked.
    pub others: Vec<Assessment>,
    /// How to get the data onto other machines.
    pub evacuations: Vec<Evacuation>,
}

impl Seen {
    fn add(&mut self, found: Assessment) {
        if found.verdict != Answer::Lost {
            return self.others.push(found);
        }
        self.kept.push(Kept::new(found.name, found.message, false));
    }

    fn note(&mut self, name: &str, verdict: Answer, message: impl Into<String>) {
        self.add(Assessment::new(name, verdict, message));
    }

    fn offer(&mut self, evacuation: Evacuation) {
        if !self.evacuations.contains(&evacuation) {
            self.evacuations.push(evacuation);
        }
    }

    /// Adds the user volumes that the wipe of `machine` destroys.
    pub fn add_wiped(&mut self, machine: &str, volumes: &[WipedVolume]) {
        for volume in volumes {
            let name = format!("{machine}:{}", volume.name);
            self.note(&name, Answer::Lost, volume.cause.describe());
        }
    }

    /// Only warns of the [`Self::pools`], for a machine that is already dead, or that joins again.
    pub fn excuse_pools(&mut self) {
        for pool in &mut self.pools {
            pool.needs_consent = false;
        }
        self.evacuations.retain(|own| *own != Evacuation::CephHosts);
    }

    /// The effects that need no consent of their own.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let pools = self.pools.iter().filter(|pool| !pool.needs_consent);
        let claims = self.emptied.iter().take(NAMED).filter_map(|name| {
            let (namespace, claim) = name.split_once('/')?;
            let delete = Command::new("kubectl delete pvc").arg(claim).namespace(namespace);
            Some(format!(
                "claim {name} stays bound without its data. To get a new volume after the wipe, run `{delete}`"
            ))
        });
        pools
            .map(|pool| printable(&pool.message).into_owned())
            .chain(claims)
    }

    /// The answer for every volume, the worst first.
    pub fn volumes(&self) -> Vec<Assessment> {
        let data = self.kept.iter().map(|kept| (&kept.claim, &kept.what));
        let pools = self.pools.iter().filter(|pool| pool.needs_consent);
        let lost = data
            .chain(pools.map(|pool| (&pool.name, &pool.message)))
            .map(|(name, message)| Assessment::new(name, Answer::Lost, message));
        let all = lost.chain(self.others.iter().cloned());
        all.sorted_by_key(|volume| volume.verdict).collect()
    }

    /// The data whose loss is not covered by `accepted`, the annotation `accept-data-loss`.
    pub fn open(&self, accepted: &str) -> Vec<&Kept> {
        let all = self.kept.iter();
        all.filter(|kept| !self.accepts(accepted, &kept.claim))
            .collect()
    }

    /// The same for the redundancy of pools.
    pub fn open_pools(&self, accepted: &str) -> Vec<&UnfitPool> {
        let all = self.pools.iter();
        all.filter(|pool| pool.needs_consent && !self.accepts(accepted, &pool.name))
            .collect()
    }

    fn accepts(&self, accepted: &str, claim: &str) -> bool {
        let mut names = accepted.split(',').map(str::trim);
        names.any(|name| name == "*" || name == claim || self.alone_is_called(name, claim))
    }

    /// Whether `claim` is the only claim called `name` in any namespace.
    fn alone_is_called(&self, name: &str, claim: &str) -> bool {
        let called = |claim: &str| {
            claim
                .split_once('/')
                .is_some_and(|(namespace, rest)| !namespace.ends_with(':') && rest == name)
        };
        let claims = self.kept.iter().map(|kept| &kept.claim);
        let mut all = claims.chain(self.pools.iter().map(|pool| &pool.name));
        called(claim) && !all.any(|other| other != claim && called(other))
    }
}

/// The local data rule. `accepted` is the machine's annotation `accept-data-loss`.
pub fn local_data(machine: &str, seen: &Seen, accepted: &str) -> Check {
    let numbers = i64::try_from(seen.kept.len()).ok().map(|n| (n, 0));
    let open = seen.open(accepted);
    if open.is_empty()
        && let pools @ [_, ..] = &seen.open_pools(accepted)[..]
    {
        let each = pools
            .iter()
            .map(|pool| printable(&format!("{} ({})", pool.name, pool.message)).into_owned());
        let message = format!(
            "Ceph cannot restore its redundancy without {machine}: {}. The removal waits until a host is added or that loss is accepted",
            abridged(&each.collect::<Vec<_>>(), NAMED)
        );
        return Check::wait(Rule::LocalData, BlockedReason::LocalData, numbers, message);
    }
    if open.is_empty() {
        let is_unchecked = |volume: &&Assessment| volume.verdict == Answer::NotChecked;
        let unchecked = seen.others.iter().filter(is_unchecked).count();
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
            "{machine} may have the only copy of {}, which the cluster would lose: {}. {advice}",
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
            "cannot determine whether {machine} has the only copy of any data, because the agent cannot read {}. Restore the agent's access, or accept any data loss: {}",
            seen.unseen.join("; "),
            Command::new("kubectl annotate")
                .object("tm", machine)
                .arg(format_args!("{}=*", names::ACCEPT_DATA_LOSS))
                .words("--overwrite")
        ),
    )
}
