//! Builds the reason and message of a TalosMachine's `ConfigApplied` condition.

use ichor_api::common::{find_condition, set_condition};
use ichor_api::conditions::{
    CONFIG_APPLIED, CONFIG_BLOCKED, ConfigurationReason as Reason, TRIAL_UNHEALTHY,
};
use ichor_api::config_record::{HeldChange, HeldReason};
use ichor_api::machine::{BootChange, ConfigurationEntry, EntryState, TalosMachineStatus};
use ichor_api::{ConditionStatus, TalosMachine};
use ichor_machine_config::boot::{self, Hold};
use ichor_machine_config::network::registries;
use ichor_machine_config::{Entry, Trial, title};
use ichor_rules::deletion::list;
use kube::ResourceExt as _;

use super::decide::Snapshot;
use crate::runtime::context::Context;
use crate::runtime::time;
use crate::status::{Conditions, write};

/// Why a machine does not receive some of its patches' values.
pub(super) struct Withheld {
    /// Why boot-time changes are not staged.
    pub hold: Option<Hold>,
    /// Describes a boot that has failed with one of the values.
    pub reverted: Option<String>,
    /// A value has failed its trial on another machine.
    pub by_trial: bool,
    /// Other changes wait until the machine's boot is verified.
    pub by_boot: bool,
}

pub fn titles(changes: &[BootChange]) -> String {
    let titles: Vec<_> = changes.iter().map(|c| title(&c.map, &c.key)).collect();
    list(&titles)
}

/// Describes the failed boot of `machine`, if it had one.
///
/// A failed reboot keeps this message, so the text must stay true after the revert.
pub fn reverted(machine: &TalosMachine) -> Option<String> {
    let failure = machine.boot_failure()?;
    let next = match &failure.operation {
        _ if failure.reverted => "The change was reverted and its rollout is stopped".to_owned(),
        Some(operation) => {
            format!("The reboot that reverts the change is TalosOperation {operation}")
        }
        None => "Ichor reverts such a change automatically, with one more reboot".to_owned(),
    };
    Some(format!(
        "booting with a change to {} left {} unhealthy: {}. {next}",
        titles(&failure.changes),
        machine.name_any(),
        failure.cause
    ))
}

/// The condition of a machine with the record `entries` and nothing to receive now.
pub(super) fn verdict(
    entries: &[ConfigurationEntry],
    machine: &TalosMachine,
    withheld: &Withheld,
) -> (Reason, String) {
    let of = |state| entries.iter().find(|entry| entry.state == state);
    if let Some(message) = reverted(machine).filter(|_| boot::is_reverting(machine)) {
        return (Reason::Reverted, message);
    }
    // An unmount whose call was lost stays open while the volume is in use.
    let held = machine.held_changes().iter();
    let in_use = held.filter(|change| change.reason == HeldReason::InUse);
    let is_in_use = |entry: &ConfigurationEntry| {
        (in_use.clone()).any(|change| (&change.map, &change.key) == (&entry.map, &entry.key))
    };
    if entries.iter().any(|e| e.is_open() && !is_in_use(e)) {
        return (
            Reason::Sending,
            "configuration sent; checking the machine's health".to_owned(),
        );
    }
    let refused = of(EntryState::Failed).or(of(EntryState::Conflict));
    if let Some(refused) = refused.and_then(|entry| refusal(machine, entry)) {
        return refused;
    }
    if let Some(message) = &withheld.reverted {
        return (Reason::Reverted, message.clone());
    }
    let pending = machine.pending_boot_changes();
    if let Some(hold) = withheld.hold.as_ref().filter(|_| !pending.is_empty()) {
        let when = match hold {
            Hold::Canary(first) | Hold::RebootsFirst(first) => {
                format!("after {first} has rebooted and is healthy")
            }
            Hold::Damaged(other) => format!("after {other} has recovered from the same change"),
            Hold::Upgrade => "after the pending upgrade".to_owned(),
            Hold::NoRedundancy => "once the cluster has three control planes, because etcd would not survive a failed boot. Add a control plane".to_owned(),
            Hold::SoleControlPlane => "only during an authorized reboot, because this is the only control plane".to_owned(),
        };
        return (
            Reason::RebootPending,
            format!(
                "reboot required to change {}. Ichor will stage the change for this machine's next boot {when}",
                titles(pending)
            ),
        );
    }
    let removal = of(EntryState::TakenBack).filter(|entry| !entry.is_open());
    if let Some(entry) = of(EntryState::Staged).or(removal) {
        return (
            Reason::RebootPending,
            format!(
                "the change to {} is staged; reboot required",
                title(&entry.map, &entry.key)
            ),
        );
    }
    // After the reboots, because automatic reboots select machines by their reason.
    // With no reboot pending, the file that a change needs is usually held itself.
    let held = machine.held_changes().iter();
    if let Some(change) = held.min_by_key(|change| {
        matches!(
            change.reason,
            HeldReason::NeedsFile | HeldReason::AwaitsCanary
        )
    }) {
        return (held_reason(change), change.message.clone());
    }
    if let Some(message) = awaiting_boot(machine, |_| true) {
        return (Reason::RebootPending, message);
    }
    if withheld.by_boot {
        let message = "the machine is healthy after its reboot; the remaining changes follow";
        return (Reason::Waiting, message.to_owned());
    }
    let except = if withheld.by_trial {
        ", except for changes that failed on another machine"
    } else {
        ""
    };
    (Reason::Applied, format!("all patches are applied{except}"))
}

/// Describes the applied changes of `machine` that need a boot, if `select` accepts one's title.
pub fn awaiting_boot(machine: &TalosMachine, select: impl Fn(&String) -> bool) -> Option<String> {
    let titles: Vec<_> = ichor_rollout::stored::awaiting_boot(machine).collect();
    titles.iter().any(select).then(|| {
        let mut entries = machine
            .awaiting_boot()
            .into_iter()
            .flat_map(|all| &all.entries);
        let effect = if entries.all(|entry| registries::is_part(&entry.map)) {
            "the image pulls of pods use it"
        } else {
            "Ichor does not know the setting, which may take effect"
        };
        format!(
            "the change to {} is applied, but {effect} only after a reboot",
            list(&titles)
        )
    })
}

pub fn held_reason(change: &HeldChange) -> Reason {
    match change.reason {
        HeldReason::NeedsUpgrade => Reason::NeedsUpgrade,
        HeldReason::NeedsFile => Reason::NeedsFile,
        HeldReason::AwaitsCanary => Reason::RebootPending,
        _ => Reason::Refused,
    }
}

/// Why `machine` does not have `entry`, if that needs an administrator.
pub fn refusal(machine: &TalosMachine, entry: &ConfigurationEntry) -> Option<(Reason, String)> {
    let (title, patch) = (title(&entry.map, &entry.key), &entry.patch);
    let cause = machine.condition(TRIAL_UNHEALTHY);
    let cause = cause.map_or_else(String::new, |cause| format!(" ({})", cause.message));
    match entry.state {
        EntryState::Failed if patch.is_empty() => Some((
            Reason::Refused,
            format!(
                "the removal of {title} was reverted because the machine did not stay healthy{cause}. Add the setting to a patch again, or remove it with talosctl edit machineconfig"
            ),
        )),
        EntryState::Failed => {
            let others = if Entry::of(entry).is_merged() {
                " or any other patch that contributes to this setting"
            } else {
                ""
            };
            Some((
                Reason::Refused,
                format!(
                    "the trial of {title} was reverted because the machine did not stay healthy{cause}, and the rollout is stopped. Fix TalosConfigPatch {patch}{others}"
                ),
            ))
        }
        EntryState::Conflict => Some((
            Reason::Conflict,
            format!("{title} was changed outside Ichor, and differs from TalosConfigPatch {patch}"),
        )),
        _ => None,
    }
}

pub async fn report(
    ctx: &Context,
    machine: &TalosMachine,
    reason: Reason,
    message: &str,
) -> kube::Result<()> {
    let generation = machine.metadata.generation;
    write(&ctx.client, machine, |status| {
        set_applied(status, generation, Scope::Machine, reason, message);
    })
    .await?;
    Ok(())
}

/// Records the check that fails during a trial. The restarts of the revert must not replace that cause.
pub(super) fn set_trial_health(
    status: &mut TalosMachineStatus,
    generation: Option<i64>,
    seen: &Snapshot,
) {
    let all = &mut status.conditions;
    let may_run = match &seen.plan {
        Ok(plan) => plan.trial == Trial::Runs,
        Err(_) => find_condition(all, TRIAL_UNHEALTHY).is_none(),
    };
    match &seen.health {
        _ if !may_run => {}
        Ok(()) => all.retain(|condition| condition.type_ != TRIAL_UNHEALTHY),
        Err(cause) => {
            let (reason, message) = (cause.reason(), cause.to_string());
            Conditions(all, generation).set(
                TRIAL_UNHEALTHY,
                ConditionStatus::True,
                reason,
                &message,
            );
        }
    }
}

/// The subject of the reasons `Refused` and `Conflict`.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    Machine,
    Setting,
}

pub(super) fn set_applied(
    status: &mut TalosMachineStatus,
    generation: Option<i64>,
    scope: Scope,
    reason: Reason,
    message: &str,
) {
    status.configuration_obstacle = None;
    let so: ConditionStatus = (reason == Reason::Applied).into();
    // Approval to overwrite a conflict names this timestamp, so keep it stable while waiting.
    let waits = reason != Reason::Sending
        && status
            .configuration
            .iter()
            .any(|own| own.state == EntryState::Conflict);
    let told = find_condition(&status.conditions, CONFIG_APPLIED);
    let told = told.filter(|told| waits && told.status == so);
    let since = told.map_or_else(time::now, |told| told.last_transition_time.0);
    let all = &mut status.conditions;
    let mut states = status.configuration.iter().map(|entry| entry.state);
    if !states.any(|state| matches!(state, EntryState::Tried | EntryState::Failed)) {
        all.retain(|condition| condition.type_ != TRIAL_UNHEALTHY);
    }
    set_condition(
        all,
        CONFIG_APPLIED,
        so,
        reason.into(),
        message,
        generation,
        since,
    );
    if matches!(reason, Reason::Refused | Reason::Conflict) {
        let (is_blocked, message) = match scope {
            Scope::Machine => (true, "no patch can be applied to the machine"),
            Scope::Setting => (false, "only some settings cannot be applied"),
        };
        Conditions(all, generation).set(CONFIG_BLOCKED, is_blocked.into(), reason, message);
    } else {
        all.retain(|condition| condition.type_ != CONFIG_BLOCKED);
    }
}
