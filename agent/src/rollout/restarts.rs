//! Connects the configuration of one machine to the rollout's rules.

use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason, JOINING, READY};
use ichor_api::reason::{Reason, is_obstacle};
use ichor_api::start::Start;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::disruption::{is_restarting, precedes_boot};
use ichor_machine_config::{Change, due, on_record};
use ichor_rollout::{Fleet, Gate, Health, Kind, State, Work};
use ichor_rules::legacy::Capability;
use kube::ResourceExt as _;

use super::admission::{Admission, refusal};
use super::survey::{Reads, Survey, is_delaying};
use crate::engine::Blocked;
use crate::error::PassError;
use crate::procedures::configure::{
    Order, ahead, outstanding, reported_reason, reports_held_change,
};
use crate::runtime::context::Context;
use crate::runtime::time::elapsed;

pub(super) struct CanaryFirst;

#[async_trait::async_trait]
impl Order for CanaryFirst {
    /// `all` must be a direct read.
    async fn admit(
        &self,
        ctx: &Context,
        cluster: &TalosCluster,
        machine: &TalosMachine,
        all: &[&TalosMachine],
        entries: &[String],
    ) -> Result<(), Blocked> {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let start = Box::pin(super::start::verified(ctx, &cluster.metadata, cluster)).await;
        let start = start.map_err(|error| super::survey::unreadable(&error))?;
        let facts = |survey: &Survey| {
            let mut fleet = fleet(survey, cluster, machine, all, entries);
            fleet.change.start = start.clone().map(Into::into);
            fleet
        };
        let mut unread = facts(&Survey::watched(ctx, &namespace, &name));
        // A status can be a minute old, so only the Nodes themselves make a machine wait.
        for other in &mut unread.machines {
            (other.health, other.work) = (Health::Available, Work::Idle);
        }
        let refuse = |wait| refusal(cluster, None, &wait);
        let gated = Box::pin(async {
            // Most queued machines stop here, without further reads.
            unread.may_start(0).map_err(refuse)?;
            let mut admission = Admission::read(ctx, cluster, None, Reads::Direct).await?;
            let mut fleet = facts(&admission.survey);
            fleet.closed = None;
            admission.admit(&mut fleet, 0).await?;
            let imminent = |m: &TalosMachine| imminent_changes(ctx, cluster, m, all);
            super::preferences::check(ctx, cluster, machine, all, entries, &imminent).await
        });
        let Err(closed) = unread.check_time(0) else {
            return gated.await;
        };
        // A closed window must not hide the check that kept the change from starting while it was open.
        let stored = machine.configuration_obstacle();
        if unread.closed == Some(Gate::Window)
            && stored.is_some_and(|stored| is_obstacle(&stored.reason))
            && let Err(blocked) = gated.await
            && blocked.reason.remedy().is_some()
        {
            return Err(blocked);
        }
        Err(refuse(closed))
    }

    fn stages_first(&self, ctx: &Context, cluster: &TalosCluster, machine: &TalosMachine) -> bool {
        super::boot_changes::awaits_staging(ctx, machine) && !is_open(cluster)
    }

    async fn request_revert(
        &self,
        ctx: &Context,
        machine: &TalosMachine,
        boot_id: &str,
    ) -> Result<(), PassError> {
        super::boot_changes::request_revert(ctx, machine, boot_id).await
    }
}

/// Whether the schedule, or a user's start, lets patches restart services now.
fn is_open(cluster: &TalosCluster) -> bool {
    let now = crate::runtime::time::now();
    super::gates::schedule(cluster, now).is_ok()
        || Start::of(&cluster.metadata, cluster, now).is_some()
}

/// The facts for a change of `entries` on the healthy `machine`, which has the index 0.
fn fleet(
    survey: &Survey,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    all: &[&TalosMachine],
    entries: &[String],
) -> Fleet {
    let mut change = ichor_rollout::Change::new(Kind::Patch, true);
    change.predates_undo = !Capability::Undo.applies_to_patches(cluster);
    let others = all
        .iter()
        .filter(|m| m.metadata.name != machine.metadata.name && !m.is_being_deleted());
    let states = others.map(|m| (m.name_any(), state(m, cluster)));
    let states = std::iter::once((machine.name_any(), State::Waiting)).chain(states);
    let mut fleet = survey.fleet_of(change, Some(cluster), None, states);
    for other in fleet.machines.iter_mut().filter(|m| m.node_ready.is_none()) {
        other.health = Health::Available;
    }
    let own = &mut fleet.machines[0];
    (own.health, own.entries) = (Health::Available, entries.to_vec());
    own.record = machine.recovery().cloned().map(Box::new);
    own.workloads = machine.workload_record().cloned().map(Box::new);
    fleet
}

fn state(machine: &TalosMachine, cluster: &TalosCluster) -> State {
    if reported_reason(machine) == Some(ConfigurationReason::NotWell) {
        return State::Failed;
    }
    if is_restarting(machine) {
        return State::Booting;
    }
    // The transition time changes with the reason, so it marks the end of the last trial.
    let applied = machine.condition(CONFIG_APPLIED).filter(|_| {
        !matches!(
            reported_reason(machine),
            None | Some(ConfigurationReason::Waiting | ConfigurationReason::Sending)
        )
    });
    State::Healthy {
        // `ahead` requires a canary for each value.
        proves: true,
        delaying: applied.is_some_and(|c| {
            is_delaying(elapsed(&c.last_transition_time), cluster.rollout().delay())
        }),
    }
}

/// The changes without a reboot that `machine` is about to receive. Empty if they are blocked.
pub(crate) fn imminent_changes(
    ctx: &Context,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    all: &[&TalosMachine],
) -> Vec<Change> {
    use ConfigurationReason::{Conflict, NotWell, Refused};
    let is_stopped = |m: &TalosMachine| {
        m.damage().is_some()
            || !m.is(READY)
            || m.is_being_deleted()
            || (matches!(reported_reason(m), Some(Conflict | NotWell | Refused))
                && !reports_held_change(m))
    };
    // The record of a closed window or a pause stays until the machine's next pass.
    let has_ended = |reason: &str| match Reason::parse(reason) {
        Some(Reason::WindowClosed | Reason::RolloutPaused) => is_open(cluster),
        // The upgrade that was started with these patches has just passed the same checks.
        Some(Reason::HealthCheckFailed) => {
            Start::of(&cluster.metadata, cluster, crate::runtime::time::now())
                .is_some_and(|start| start.operation.is_some())
        }
        _ => false,
    };
    let is_blocked = is_stopped(machine)
        || machine
            .configuration_obstacle()
            .is_some_and(|stored| !has_ended(&stored.reason))
        || machine
            .installer_facts()
            .is_some_and(|facts| facts.staged_configuration && !machine.waits_for_boot());
    let Some(patches) = ctx.patches().filter(|_| is_managed(machine) && !is_blocked) else {
        return Vec::new();
    };
    let mut changes = outstanding(&due(&patches, machine, all), on_record(machine), machine);
    changes.retain(|change| precedes_boot(change, machine));
    if ahead(machine, &changes, &patches, all).is_some_and(is_stopped) {
        changes.clear();
    }
    changes
}

/// Whether the machine has been adopted and has joined.
pub fn is_managed(machine: &TalosMachine) -> bool {
    let is_joined = machine.identity().node_id.is_some() && machine.condition(JOINING).is_none();
    machine.has_finalizer() && is_joined
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_delay_also_follows_a_change_on_a_machine_that_awaits_a_reboot() {
        let spec = json!({"controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "t"}}, "rollout": {"delay": "10m"}});
        let cluster = from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        for (status, reason, expected) in [
            ("True", "Applied", true),
            ("False", "RebootPending", true),
            ("False", "NeedsUpgrade", true),
            ("False", "Waiting", false),
        ] {
            let condition = json!({"type": CONFIG_APPLIED, "status": status, "reason": reason, "message": "", "lastTransitionTime": Timestamp::now()});
            let spec =
                json!({"clusterRef": {"name": "demo"}, "role": "worker", "address": "node.test"});
            let machine =
                json!({"metadata": {}, "spec": spec, "status": {"conditions": [condition]}});
            let found = state(&from_value(machine).unwrap(), &cluster);
            assert!(
                matches!(found, State::Healthy { delaying, .. } if delaying == expected),
                "{reason}"
            );
        }
    }
}
