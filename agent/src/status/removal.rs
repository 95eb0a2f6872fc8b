//! Edits the `Removal` condition and the steps in `status.removal`.

use crate::runtime::time;
use ichor_api::ConditionStatus::{False, True};
use ichor_api::common::{find_condition, set_condition};
use ichor_api::conditions::{REMOVAL, RemovalStep};
use ichor_api::machine::{RemovalStepStatus, TalosMachineStatus};
use ichor_api::names;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// Sets `Removal=True`.
pub fn set_progressing(
    status: &mut TalosMachineStatus,
    generation: Option<i64>,
    step: RemovalStep,
    message: &str,
) {
    let (all, reason, now) = (&mut status.conditions, step.into(), time::now());
    set_condition(all, REMOVAL, True, reason, message, generation, now);
}

/// Sets `Removal=False`. The transition time survives a change of the reason.
pub fn set_blocked(
    status: &mut TalosMachineStatus,
    generation: Option<i64>,
    reason: impl Into<ichor_api::reason::Reason>,
    message: &str,
) {
    let (all, reason) = (&mut status.conditions, reason.into());
    let blocked = find_condition(all, REMOVAL).filter(|c| c.status == False);
    let since = blocked.map_or_else(time::now, |c| c.last_transition_time.0);
    set_condition(all, REMOVAL, False, reason, message, generation, since);
}

/// Starts `step`, keeping an earlier start time.
pub fn begin(status: &mut TalosMachineStatus, step: RemovalStep) {
    let removal = status.removal.get_or_insert_default();
    removal.step = Some(step.as_str().to_owned());
    removal.blocked_since = None;
    if !removal.steps.iter().any(|s| s.name == step.as_str()) {
        removal.steps.push(RemovalStepStatus {
            name: step.as_str().to_owned(),
            started_at: Time(time::now()),
            finished_at: None,
        });
    }
}

pub fn finish(status: &mut TalosMachineStatus, step: RemovalStep) {
    begin(status, step);
    let removal = status.removal.get_or_insert_default();
    for found in &mut removal.steps {
        if found.name == step.as_str() && found.finished_at.is_none() {
            found.finished_at = Some(Time(time::now()));
        }
    }
}

/// Marks `steps` as not started.
pub fn reopen(status: &mut TalosMachineStatus, steps: &[RemovalStep]) {
    if let Some(removal) = &mut status.removal {
        removal
            .steps
            .retain(|s| !steps.iter().any(|step| step.as_str() == s.name));
    }
}

/// Records that the machine has left etcd, and clears the intent.
pub fn record_left(status: &mut TalosMachineStatus, boot_id: Option<String>, member: Option<u64>) {
    status.intent = None;
    finish(status, RemovalStep::LeaveEtcd);
    let removal = status.removal.get_or_insert_default();
    removal.leave_boot_id = boot_id;
    removal.left_member_id = member.map(names::format_etcd_id);
}
