//! Summarizes the machines' records in the status of a TalosConfigPatch.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason, PatchReason, READY};
use ichor_api::config_patch::{PatchState, PatchedMachine, TalosConfigPatchStatus};
use ichor_api::config_record::{HeldChange, HeldReason};
use ichor_api::machine::EntryState;
use ichor_api::reason::Reason;
use ichor_api::{Condition, TalosConfigPatch, TalosMachine};
use ichor_diagnosis::findings::patch::LISTED;
use ichor_fleet::queue::reports_setting;
use ichor_machine_config::boot::awaits_verdict;
use ichor_machine_config::patch_text::PatchError;
use ichor_machine_config::{
    Entries, Entry, ParsedPatch, RecordIndex, Wanted, boot, on_record, retries, risk,
};
use ichor_rules::availability::is_off;
use ichor_rules::deletion::list;
use ichor_rules::unique::is_of_one_cluster;
use ichor_text as text;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::removal::{self, Candidates};
use crate::migrate::{INACTIVE_MARK, mark_as_current};
use crate::procedures::configure::{awaiting_boot, held_reason, refusal, reverted};
use crate::runtime::time;
use crate::status::Conditions;

/// The facts about a machine that all its patches share.
pub(super) struct MachineView<'m> {
    machine: &'m TalosMachine,
    wanted: Arc<Wanted>,
    record: RecordIndex<'m>,
    removals: Candidates<'m>,
    /// Whether the failed entries are tried again.
    is_retried: bool,
    /// `ConfigApplied`, unless it describes a single entry or an earlier trial.
    condition: Option<&'m Condition>,
}

impl<'m> MachineView<'m> {
    pub fn new(wanted: Arc<Wanted>, machine: &'m TalosMachine) -> Self {
        let recorded = on_record(machine);
        let condition = machine.condition(CONFIG_APPLIED).filter(|condition| {
            !reports_setting(machine) && condition.reason != ConfigurationReason::Reverted
        });
        Self {
            machine,
            record: RecordIndex::new(recorded),
            removals: Candidates::of(machine),
            is_retried: retries(&wanted, recorded),
            wanted,
            condition,
        }
    }
}

/// The status that `patch` should have. `failed` are the machines with an active boot failure.
pub(super) fn of(
    patch: &TalosConfigPatch,
    said: &ParsedPatch,
    machines: &[MachineView<'_>],
    ignored_images: &[String],
    failed: &[&TalosMachine],
) -> TalosConfigPatchStatus {
    let stored = patch.status.iter().flat_map(|status| &status.machines);
    let stored: HashMap<&str, _> = stored.map(|m| (m.name.as_str(), m)).collect();
    // A worker that may be off must not keep the patch, and a GitOps health check, pending.
    let off = machines
        .iter()
        .map(|view| view.machine)
        .filter(|m| is_off(m) && said.reaches(m));
    let off: Vec<_> = off.filter_map(|m| m.metadata.name.clone()).collect();
    let mut told: Vec<PatchedMachine> = machines
        .iter()
        .filter_map(|view| {
            let machine = view.machine;
            let before = stored.get(machine.metadata.name.as_deref()?).copied();
            let progress = progress(said, view, failed);
            let mut item = removal::add(progress, before, said, machine, &view.removals)?;
            if item.reason == ConfigurationReason::RebootPending
                && awaits_verdict(machine, machines.iter().map(|view| view.machine))
            {
                item.reason = ConfigurationReason::Waiting.into();
            }
            // Keep `since` while a machine's state is unchanged.
            let before = before.filter(|before| before.state == item.state);
            item.since = before.and_then(|before| before.since.clone());
            item.since.get_or_insert_with(|| Time(time::now()));
            Some(item)
        })
        .collect();
    let is_applied = |machine: &PatchedMachine| machine.state == PatchState::Applied;
    told.sort_by(|a, b| (is_applied(a), &a.name).cmp(&(is_applied(b), &b.name)));
    let count = |state| {
        let count = told.iter().filter(|m| m.state == state).count();
        i32::try_from(count).unwrap_or(i32::MAX)
    };
    let applied = count(PatchState::Applied);
    let staged = count(PatchState::Staged);
    let refused = count(PatchState::Refused);
    let meant = i32::try_from(told.len()).unwrap_or(i32::MAX);
    let is_deferred = |m: &PatchedMachine| {
        off.contains(&m.name) && matches!(m.state, PatchState::Pending | PatchState::Staged)
    };
    let first = |state| {
        let machine = told.iter().find(|machine| machine.state == state);
        machine.map_or_else(String::new, |m| {
            // That message already names the machine that failed.
            if m.reason == ConfigurationReason::Reverted {
                m.message.clone()
            } else {
                format!("{}: {}", m.name, m.message)
            }
        })
    };
    let is_conflict = |m: &PatchedMachine| m.reason == ConfigurationReason::Conflict;
    let needs_reboot = |m: &&PatchedMachine| {
        m.state == PatchState::Staged || m.reason == ConfigurationReason::RebootPending
    };
    let rebooting = i32::try_from(told.iter().filter(needs_reboot).count()).unwrap_or(i32::MAX);
    let total = text::count(meant, "machine");
    let (reason, message) = match &said.entries {
        Err(why) => inactive(patch, why),
        Ok(entries) if meant == 0 && entries.is_empty() && ignored_images.is_empty() => {
            (PatchReason::Applied, "the patch sets nothing".to_owned())
        }
        Ok(_) if meant == 0 => {
            let message = format!(
                "the patch affects no machine: spec.target matches no approved machine of TalosCluster {} that uses these settings (cluster.* applies only to control planes), or other patches override all its entries",
                patch.spec.cluster_ref.name
            );
            (PatchReason::Pending, message)
        }
        Ok(_) if refused > 0 && told.iter().any(is_conflict) => {
            let machine = told.iter().find(|machine| is_conflict(machine));
            let told = machine.map(|m| format!("{}: {}", m.name, m.message));
            (PatchReason::Conflict, told.unwrap_or_default())
        }
        Ok(_) if refused > 0 => (PatchReason::Refused, first(PatchState::Refused)),
        Ok(_) if applied < meant && told.iter().all(|m| is_applied(m) || is_deferred(m)) => (
            PatchReason::Applied,
            format!(
                "applied to {applied} of {total}; powered off: {}",
                list(&off)
            ),
        ),
        Ok(_) if rebooting > 0 && applied + rebooting == meant => {
            let staged = (staged > 0).then(|| format!(" (staged on {staged})"));
            let message = format!(
                "reboot required on {rebooting} of {total}{}",
                staged.unwrap_or_default()
            );
            (PatchReason::RebootPending, message)
        }
        Ok(_) if applied < meant => {
            let open = first(PatchState::Pending);
            let message = format!("applied to {applied} of {total}. {open}");
            (PatchReason::Pending, message)
        }
        Ok(_) => {
            let parts = [vec![format!("applied to {total}")], caveats(said, machines)];
            (PatchReason::Applied, parts.concat().join(". "))
        }
    };
    let message = if ignored_images.is_empty() {
        message
    } else {
        format!(
            "ignoring {} because the TalosCluster sets spec.kubernetes.version; {message}",
            list(ignored_images)
        )
    };
    told.truncate(LISTED);
    let generation = patch.metadata.generation;
    let stored = patch.status.as_ref();
    let mut conditions = stored
        .map(|status| status.conditions.clone())
        .unwrap_or_default();
    let is_ready = (reason == PatchReason::Applied).into();
    Conditions(&mut conditions, generation).set(READY, is_ready, reason, &message);
    if patch.inactive().is_none() {
        mark_as_current(&mut conditions, generation);
    }
    TalosConfigPatchStatus {
        conditions,
        observed_generation: stored.and_then(|status| status.observed_generation),
        observed_secret_version: None,
        change: None,
        inactive: patch.inactive(),
        applied: Some(applied),
        staged: Some(staged),
        refused: Some(refused),
        machines: told,
    }
}

/// How to give `patch` a new generation.
fn change_spec(patch: &TalosConfigPatch) -> String {
    let example = if patch.spec.patch_from.is_some() {
        "changing spec.priority"
    } else {
        "adding a comment to spec.patch"
    };
    format!("change the patch's spec, for example by {example}")
}

/// The condition of a patch that sets nothing. A repeated migration reads it back.
fn inactive(patch: &TalosConfigPatch, why: &PatchError) -> (PatchReason, String) {
    let activate = format!("{why}. To activate it, {}", change_spec(patch));
    match why {
        PatchError::Dormant => (PatchReason::NotActedOn, activate),
        PatchError::RejectedEarlier => {
            (PatchReason::Unusable, format!("{activate} {INACTIVE_MARK}"))
        }
        _ => (
            PatchReason::Unusable,
            format!("{why}. Machines keep the patch's earlier values until it is fixed"),
        ),
    }
}

/// An item of [`Wanted`].
type Contribution<'w> = (&'w Entry, &'w (String, String));

/// The wanted entries of a machine that the patch sets, and that no other patch overrides.
fn contributions<'w>(
    said: &ParsedPatch,
    wanted: &'w Wanted,
) -> impl Iterator<Item = Contribution<'w>> {
    let own = said.entries.iter().flat_map(Entries::keys);
    own.filter_map(|entry| ichor_machine_config::governing(wanted, entry))
        .filter(|(entry, (value, _))| said.contributes(entry, value))
}

/// What an administrator could wrongly conclude from "applied".
fn caveats(said: &ParsedPatch, machines: &[MachineView<'_>]) -> Vec<String> {
    let reached = machines.iter().filter(|view| said.reaches(view.machine));
    let mut notes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for entry in said.entries.iter().flat_map(Entries::keys) {
        let risk = risk(&entry.map, &entry.key, None);
        if !risk.note.is_empty()
            && !risk.awaits_boot
            && reached.clone().any(|view| view.wanted.contains_key(entry))
        {
            notes.entry(risk.note).or_default().push(entry.title());
        }
    }
    let name = said.patch.metadata.name.as_ref();
    let mut recorded = reached.flat_map(|view| on_record(view.machine));
    let has_adopted = said.patch.spec.adopt
        && recorded.any(|own| own.adopted_by.iter().any(|by| Some(by) == name));
    let adopted = has_adopted.then(|| {
        "Adopted values stay on the machines if this patch is deleted or retargeted".to_owned()
    });
    adopted
        .into_iter()
        .chain(
            notes
                .iter()
                .map(|(note, titles)| format!("{}: {note}", list(titles))),
        )
        .collect()
}

/// The state of the patch on a machine, if it sets anything there.
fn progress(
    said: &ParsedPatch,
    view: &MachineView<'_>,
    failed: &[&TalosMachine],
) -> Option<PatchedMachine> {
    let machine = view.machine;
    if !said.reaches(machine) {
        return None;
    }
    let mut own: Vec<_> = contributions(said, &view.wanted).collect();
    if own.is_empty() {
        return None;
    }
    let is_change_of = |change: &HeldChange, (entry, (value, _)): &Contribution<'_>| {
        entry.map == change.map && entry.key == change.key && change.value.as_ref() == Some(value)
    };
    let (need_file, others): (Vec<_>, Vec<_>) = machine
        .held_changes()
        .iter()
        .filter(|change| match change.value {
            Some(_) => own.iter().any(|own| is_change_of(change, own)),
            None => said.patch.metadata.name.as_ref() == Some(&change.patch),
        })
        .partition(|change| change.reason == HeldReason::NeedsFile);
    if let Some(change) =
        (others.iter()).min_by_key(|change| change.reason == HeldReason::AwaitsCanary)
    {
        return Some(held(machine, change, held_reason(change)));
    }
    // The file is often in the same patch, and then its state is the cause to report.
    own.retain(|own| !need_file.iter().any(|change| is_change_of(change, own)));
    let rest = progress_of(&own, view, failed);
    Some(match need_file.first() {
        Some(change) if rest.state == PatchState::Applied && machine.waits_for_boot() => {
            held(machine, change, ConfigurationReason::RebootPending)
        }
        Some(change) if rest.state == PatchState::Applied => {
            held(machine, change, held_reason(change))
        }
        _ => rest,
    })
}

fn held(
    machine: &TalosMachine,
    change: &HeldChange,
    reason: ConfigurationReason,
) -> PatchedMachine {
    let state = match reason {
        ConfigurationReason::Refused => PatchState::Refused,
        _ => PatchState::Pending,
    };
    item(machine, state, reason, change.message.clone())
}

fn item(
    machine: &TalosMachine,
    state: PatchState,
    reason: impl Into<Reason>,
    message: String,
) -> PatchedMachine {
    PatchedMachine {
        name: machine.metadata.name.clone().unwrap_or_default(),
        state,
        reason: reason.into(),
        message,
        removing: Vec::new(),
        since: None,
    }
}

/// The state of the entries `own` on a machine, none of which is held.
fn progress_of(
    own: &[Contribution<'_>],
    view: &MachineView<'_>,
    failed: &[&TalosMachine],
) -> PatchedMachine {
    let (machine, condition) = (view.machine, view.condition);
    let (mut recorded, mut missing) = (Vec::new(), Vec::new());
    for &(entry, (value, _)) in own {
        let mut candidates = view.record.of(entry);
        let found = candidates.find(|r| r.value == *value && !r.patch.is_empty());
        if found.is_none() {
            missing.push((entry.clone(), Some(value.clone())));
        }
        recorded.push(found.filter(|r| !(view.is_retried && r.state == EntryState::Failed)));
    }
    let rejects = |other: &&TalosMachine| {
        is_of_one_cluster(other, machine)
            && other.boot_failure().is_some_and(|failure| {
                missing
                    .iter()
                    .any(|change| boot::contains(&failure.changes, change))
            })
    };
    if let Some(message) = failed.iter().copied().find(rejects).and_then(reverted) {
        let reason = ConfigurationReason::Reverted;
        return item(machine, PatchState::Refused, reason, message);
    }
    if let Some((reason, message)) = recorded
        .iter()
        .flatten()
        .find_map(|own| refusal(machine, own))
    {
        return item(machine, PatchState::Refused, reason, message);
    }
    let states: Vec<EntryState> = recorded
        .iter()
        .map(|own| own.map_or(EntryState::Sending, |own| own.state))
        .collect();
    let reboot_pending = ConfigurationReason::RebootPending;
    let awaits_reboot = !missing.is_empty()
        && missing
            .iter()
            .all(|change| boot::contains(machine.pending_boot_changes(), change));
    if awaits_reboot && condition.is_none() && machine.condition(CONFIG_APPLIED).is_some() {
        let message = "reboot required; the change is not staged on this machine yet".to_owned();
        return item(machine, PatchState::Pending, reboot_pending, message);
    }
    let refused = ConfigurationReason::Refused;
    let is = |any: [EntryState; 2]| any.iter().any(|state| states.contains(state));
    let state = if is([EntryState::Sending, EntryState::Tried]) {
        if condition.is_some_and(|c| c.reason == refused) {
            PatchState::Refused
        } else {
            PatchState::Pending
        }
    } else if states.contains(&EntryState::Staged) {
        PatchState::Staged
    } else {
        PatchState::Applied
    };
    let is_contributed = |title: &String| own.iter().any(|(entry, _)| entry.title() == *title);
    if let (PatchState::Applied, Some(message)) = (state, awaiting_boot(machine, is_contributed)) {
        return item(machine, PatchState::Pending, reboot_pending, message);
    }
    let applied = ConfigurationReason::Applied;
    let condition = condition.filter(|c| state != PatchState::Applied && c.reason != applied);
    // The reboot may be pending for another patch.
    let condition = condition
        .filter(|c| c.reason != reboot_pending || awaits_reboot || state == PatchState::Staged);
    match condition {
        Some(condition) => item(machine, state, condition.reason, condition.message.clone()),
        None if state == PatchState::Pending => {
            item(machine, state, Reason::Unset, "queued".to_owned())
        }
        None => item(machine, state, Reason::Unset, String::new()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_that_failed_with_a_corrected_one_is_pending_again() {
        let failed = |key| json!({"map": "cluster.apiServer.extraArgs", "key": key, "value": "old", "patch": "p", "state": "Failed", "version": 2});
        let machine: TalosMachine = serde_json::from_value(json!({
            "metadata": {"name": "cp-1"},
            "spec": {"clusterRef": {"name": "demo"}, "role": "controlplane", "address": "192.0.2.1"},
            "status": {"configuration": [failed("a"), failed("b")]},
        }))
        .unwrap();
        for (b, expected) in [("old", PatchState::Refused), ("new", PatchState::Pending)] {
            let text = format!("cluster: {{apiServer: {{extraArgs: {{a: old, b: {b}}}}}}}");
            let spec = json!({"clusterRef": {"name": "demo"}, "target": {"role": "controlplane"}, "patch": text});
            let patch = TalosConfigPatch::new("p", serde_json::from_value(spec).unwrap());
            let patches = [ParsedPatch::new(patch)];
            let wanted = ichor_machine_config::wanted(&patches, &machine);
            let view = MachineView::new(Arc::new(wanted), &machine);
            assert_eq!(progress(&patches[0], &view, &[]).unwrap().state, expected);
        }
    }
}
