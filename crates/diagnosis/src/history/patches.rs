//! Records each edit and deletion of a TalosConfigPatch, until the machines have followed it.
//!
//! An edit counts as an undo if it restores the previous spec, and so does the deletion of a patch that was never edited.
//! An edit while no agent runs lists no settings, and any edit of a Secret at that time counts as a change.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::conditions::{ConfigurationReason, PatchReason, TRIAL_UNHEALTHY, TrialReason};
use ichor_api::config_patch::{PatchState, PatchedMachine};
use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType, PatchChange};
use ichor_api::machine::EntryState;
use ichor_api::obstacle::Obstacle;
use ichor_api::target::MachineTarget;
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_machine_config::{is_from_patch, on_record, title};
use ichor_rules::availability::is_off;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Log, MORE, Outlook, bound_names, has_reached, number};
use crate::findings::patch::{LISTED, is_removing, machines, readiness};
use crate::objects::{name_of, namespace_of};
use crate::{State, Subject, findings};

const KIND: &str = "TalosConfigPatch";

/// What a history needs of a patch. It has no values and no messages.
#[derive(Clone, Debug)]
pub struct PatchSummary {
    namespace: String,
    cluster: String,
    name: String,
    /// The UID, the generation, and the version of the Secret if its edit began the change.
    revision: String,
    /// What the agent has recorded about this revision.
    change: Option<PatchChange>,
    /// Set if the patch was never edited.
    created_at: Option<Time>,
    /// The `Ready` condition of this revision.
    ready: Option<(PatchReason, Time)>,
    /// The reason and the name of the first machine that did not accept the patch.
    refusal: Option<(ichor_api::reason::Reason, String)>,
    reached: Vec<String>,
    pending: Vec<String>,
    done: i32,
    total: i32,
    /// Set if the status does not list all machines.
    unlisted: Option<MachineTarget>,
}

impl PatchSummary {
    /// Summarizes the current generation of `patch`.
    pub fn of(patch: &TalosConfigPatch) -> Self {
        let (meta, all) = (&patch.metadata, machines(patch));
        let names = |which: fn(&PatchedMachine) -> bool| {
            let mut names = all
                .iter()
                .filter(|own| which(own))
                .map(|own| own.name.clone())
                .collect();
            bound_names(&mut names);
            names
        };
        let done = readiness(patch)
            .and(patch.status.as_ref())
            .and_then(|s| s.applied)
            .unwrap_or_default();
        let is_pending = |machine: &PatchedMachine| machine.state != PatchState::Applied;
        let refusal = all.iter().find(|own| own.state == PatchState::Refused);
        let uid = meta.uid.as_deref().unwrap_or_default();
        let generation = meta.generation.unwrap_or_default();
        let change = patch.status.as_ref().and_then(|s| s.change.clone());
        let change = change.filter(|change| change.generation == generation);
        let secret = change.as_ref().and_then(|c| c.secret_version.clone());
        Self {
            unlisted: (all.len() >= LISTED).then(|| patch.spec.target.clone()),
            namespace: namespace_of(meta).to_owned(),
            cluster: patch.spec.cluster_ref.name.clone(),
            name: name_of(meta).to_owned(),
            revision: format!("{uid}/{generation}")
                + &secret.map(|v| format!("/{v}")).unwrap_or_default(),
            change,
            created_at: meta
                .creation_timestamp
                .clone()
                .filter(|_| meta.generation == Some(1)),
            ready: readiness(patch).and_then(|own| {
                Some((
                    PatchReason::of(own.reason)?,
                    own.last_transition_time.clone(),
                ))
            }),
            refusal: refusal.map(|own| (own.reason, own.name.clone())),
            reached: names(|own| {
                own.state != PatchState::Pending
                    || matches!(
                        ConfigurationReason::of(own.reason),
                        Some(ConfigurationReason::Sending | ConfigurationReason::NotWell)
                    )
            }),
            pending: names(is_pending),
            done,
            total: done + number(all.iter().filter(|m| is_pending(m)).count()),
        }
    }
}

/// Why `machine` has reverted the trial of `patch`. The message of the condition could quote the patch.
fn failed_trial(machine: &TalosMachine, patch: &str) -> Option<String> {
    let mut entries = on_record(machine).iter();
    entries.find(|entry| entry.state == EntryState::Failed && is_from_patch(entry, patch))?;
    let cause = match TrialReason::of(machine.condition(TRIAL_UNHEALTHY)?.reason)? {
        TrialReason::ComponentUnhealthy => "Talos, etcd or a Kubernetes component was unhealthy",
        TrialReason::NameServersFailed => "none of the name servers responded",
        TrialReason::TimeServersFailed => "none of the time servers responded",
        TrialReason::PodNetworkFailed => "the pod network was broken",
        TrialReason::ClusterDNSFailed => "the new clusterDNS did not respond",
        TrialReason::VolumeFailed => "a volume was not ready",
        TrialReason::HealthUnknown => "the machine could not be reached or checked",
    };
    Some(format!("trial reverted: {cause}"))
}

/// Whether `machine` is receiving a change that `patch` has no part in.
fn is_sending_other(machine: &TalosMachine, patch: &str) -> bool {
    let mut sent = on_record(machine).iter().filter(|e| e.is_open()).peekable();
    let reason = findings::configuration(machine).map(|finding| finding.wait.reason);
    reason == Some(ConfigurationReason::Sending.into())
        && sent.peek().is_some()
        && sent.all(|entry| !entry.patch.is_empty() && !is_from_patch(entry, patch))
}

impl<'g> Log<'_, 'g> {
    /// `known` has the last recorded revision of each patch.
    pub(super) fn patches(&mut self, all: &[PatchSummary], known: &mut BTreeMap<String, String>) {
        let own = all
            .iter()
            .filter(|p| p.namespace == self.group.namespace && p.cluster == self.group.name);
        let own: BTreeMap<_, _> = own.map(|patch| (&patch.name, patch)).collect();
        for change in self.unfinished(|change| change.kind == KIND) {
            let revision = own.get(&change.name).map(|patch| &patch.revision);
            match (change.type_, revision) {
                (ChangeType::PatchDeletion, None) => _ = self.deletion(change),
                (_, None) => self.finish(change, ChangeResult::Canceled, None),
                _ if revision != known.get(&change.name) => {
                    self.finish(change, ChangeResult::Superseded, None);
                }
                _ => {}
            }
        }
        // Without a stored history, only the machines know of a deleted patch.
        if known.is_empty() && self.changes.iter().all(|change| !change.is_patch()) {
            let entries = self
                .group
                .machines
                .iter()
                .filter(|m| !is_off(m))
                .flat_map(|m| on_record(m));
            let deleted = entries.filter(|e| !e.patch.is_empty() && !own.contains_key(&e.patch));
            known.extend(deleted.map(|entry| (entry.patch.clone(), entry.patch.clone())));
        }
        known.retain(|name, revision| {
            own.contains_key(name) || {
                let id = format!("{revision}/deletion");
                !self.deletion(ChangeRecord::new(
                    id,
                    ChangeType::PatchDeletion,
                    KIND,
                    name,
                    self.now.clone(),
                ))
            }
        });
        for patch in own.into_values() {
            if self.patch(patch, known.get(&patch.name)) {
                known.insert(patch.name.clone(), patch.revision.clone());
            }
        }
    }

    /// Returns whether the patch's revision is recorded.
    fn patch(&mut self, patch: &PatchSummary, known: Option<&String>) -> bool {
        let (reason, since) = patch.ready.clone().unzip();
        let is_rolling_out = patch.total > 0
            && matches!(
                reason,
                Some(PatchReason::Pending | PatchReason::RebootPending)
            );
        let present = match reason {
            Some(PatchReason::Applied | PatchReason::Pending) if !is_rolling_out => None,
            Some(reason) if !is_rolling_out => {
                let cause = match &patch.refusal {
                    Some((reason, machine)) => {
                        let failed = self
                            .group
                            .machine(machine)
                            .and_then(|m| failed_trial(m, &patch.name));
                        Obstacle::new(*reason, failed.unwrap_or_default()).on(machine)
                    }
                    None => Obstacle::new(reason, ""),
                };
                Some((State::NeedsAction, Some(cause), None))
            }
            _ => Some(self.configuring(&patch.name, &patch.pending)),
        };
        let mut change = match self
            .unfinished(|own| own.kind == KIND && own.name == patch.name)
            .pop()
        {
            Some(open) => open,
            None if known == Some(&patch.revision) => {
                // A conflict or a new machine can stop a patch after its rollout.
                let mut edits = self.changes.iter().filter(|c| c.type_ == ChangeType::Patch);
                let last = edits.rfind(|c| c.name == patch.name).map(|c| c.id.clone());
                let blocked = present.filter(|present| present.0 == State::NeedsAction);
                self.present.extend(last.zip(blocked));
                return true;
            }
            // An earlier release declined the patch, and only an edit activates it.
            None if reason == Some(PatchReason::NotActedOn) => return true,
            None => {
                let earlier = patch
                    .created_at
                    .as_ref()
                    .or(since.as_ref())
                    .filter(|_| known.is_none());
                let recorded = patch.change.as_ref().map(|change| &change.started_at);
                let start = recorded.or(earlier).unwrap_or(&self.now).clone();
                let id = format!("{}/{}", patch.revision, start.0.as_second());
                ChangeRecord::new(id, ChangeType::Patch, KIND, &patch.name, start)
            }
        };
        if let Some(recorded) = &patch.change {
            let last = self.last_change(&change);
            // An edit that only gives consent continues the change before it.
            let unapplied = last.filter(|last| recorded.paths.is_empty() && last.done < last.total);
            change
                .paths
                .clone_from(unapplied.map_or(&recorded.paths, |last| &last.paths));
            change.reverts = last
                .filter(|_| recorded.reverts)
                .map(|last| last.id.clone());
        }
        change.machines.clone_from(&patch.reached);
        (change.done, change.total) = (patch.done, patch.total);
        if let Some(target) = &patch.unlisted {
            change.total = number(
                self.group
                    .machines
                    .iter()
                    .filter(|m| m.spec.approved && target.includes(m))
                    .count(),
            );
            change
                .machines
                .extend((patch.done > 0 && !has_reached(&change, MORE)).then(|| MORE.to_owned()));
        }
        if let Some(present) = present {
            return self.follow(change, present);
        }
        // A refusal without a failed trial changed no machine, and has been resolved.
        change
            .cause
            .take_if(|c| c.reason == PatchReason::Refused && c.message.is_empty());
        self.finish(change, ChangeResult::Complete, since.as_ref());
        true
    }

    /// The change of the same patch before `change`.
    fn last_change(&self, change: &ChangeRecord) -> Option<&ChangeRecord> {
        let mut all = self.changes.iter();
        all.rfind(|other| other.is_patch() && other.name == change.name && other.id != change.id)
    }

    fn deletion(&mut self, mut change: ChangeRecord) -> bool {
        let has_values = |machine: &&&TalosMachine| {
            let had_values = has_reached(&change, name_of(&machine.metadata));
            let mut entries = on_record(machine).iter();
            entries.any(|entry| entry.patch == change.name) || (had_values && is_removing(machine))
        };
        let pending = self
            .group
            .machines
            .iter()
            .filter(|m| !is_off(m))
            .filter(has_values);
        let pending: Vec<_> = pending.map(|m| name_of(&m.metadata).to_owned()).collect();
        if change.total == 0 {
            (change.machines, change.total) = (pending.clone(), number(pending.len()));
            let entries = self.group.machines.iter().flat_map(|m| on_record(m));
            let titles = entries
                .filter(|e| e.patch == change.name)
                .map(|e| title(&e.map, &e.key));
            change.paths = Vec::from_iter(titles.collect::<BTreeSet<_>>());
            // The deletion of a patch that was never edited undoes its creation.
            if let Some(last) = self
                .last_change(&change)
                .filter(|_| change.id.ends_with("/1/deletion"))
            {
                (change.reverts, change.paths) = (Some(last.id.clone()), last.paths.clone());
            }
        }
        change.done = (change.total - number(pending.len())).max(0);
        if pending.is_empty() {
            self.finish(change, ChangeResult::Complete, None);
            return true;
        }
        let present = self.configuring(&change.name, &pending);
        self.follow(change, present)
    }

    /// The state of a change that `machines` lack. Their losses belong to the changes that they have.
    fn configuring(&self, patch: &str, machines: &[String]) -> Outlook<'g> {
        let is_truncated = machines.last().is_some_and(|last| last == MORE);
        let found = self.findings.iter().filter_map(|finding| {
            let is_listed = machines.contains(&finding.name);
            match finding.subject {
                Subject::Damaged(_) => None,
                // A setting that restarts nothing is sent while other patches wait.
                Subject::Configuration(machine) if is_sending_other(machine, patch) => None,
                // `Waiting` also stands for a pause or a closed window.
                Subject::Configuration(machine) if is_listed || is_truncated => {
                    findings::gated_configuration(machine)
                        .filter(|_| finding.moving)
                        .or(Some(finding.clone()))
                }
                _ => is_listed.then(|| finding.clone()),
            }
        });
        self.assess(&found.collect::<Vec<_>>())
    }
}
