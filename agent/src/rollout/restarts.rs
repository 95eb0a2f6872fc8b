//! Applies the scheduler and the gates to configuration changes that restart something.

use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason};
use ichor_api::reason::{Reason, is_obstacle};
use ichor_api::{TalosCluster, TalosMachine};
use kube::ResourceExt as _;

use super::configuration::imminent_changes;
use super::gates;
use super::schedule::{Health, Machine, Schedule, State, Wait};
use super::survey::{Survey, is_delaying};
use super::waiver::Waiver;
use crate::engine::Blocked;
use crate::procedures::configure::{is_in_progress, reported_reason};
use crate::runtime::context::Context;
use crate::runtime::time;
use crate::runtime::time::elapsed;
use ichor_machine_config::disruption::{is_restarting, restarts_api_server};

/// Checks that the healthy `machine` may receive such a change now. `all` must be a direct read.
pub async fn check(
    ctx: &Context,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    all: &[&TalosMachine],
    is_undo: bool,
) -> Result<(), Blocked> {
    let gated = pass_gates(ctx, cluster, machine, all, is_undo);
    let Some(closed) = gates::schedule(cluster, time::now())
        .err()
        .filter(|_| !is_undo)
    else {
        return gated.await;
    };
    // A closed window must not hide the check that kept the change from starting while it was open.
    if closed.reason == Reason::WindowClosed
        && machine
            .configuration_obstacle()
            .is_some_and(|stored| is_obstacle(&stored.reason))
        && let Err(blocked) = gated.await
        && blocked.reason.remedy().is_some()
    {
        return Err(blocked);
    }
    Err(closed)
}

async fn pass_gates(
    ctx: &Context,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    all: &[&TalosMachine],
    is_undo: bool,
) -> Result<(), Blocked> {
    let mut survey = Survey::watched(
        ctx,
        &cluster.namespace().unwrap_or_default(),
        &cluster.name_any(),
    );
    // Most queued machines stop here, without further reads.
    may_start(&survey, cluster, machine, all)?;
    let managed = survey
        .read_nodes(ctx, cluster, super::survey::Reads::Direct)
        .await?;
    let waiver = Waiver::of_change(&survey, cluster, &machine.name_any(), is_undo);
    survey
        .pass_gates(ctx, &managed, cluster, None, waiver)
        .await?;
    may_start(&survey, cluster, machine, all)?;
    holder_goes_last(ctx, cluster, machine, all).await
}

/// The virtual IP then moves only once, and to an API server that is healthy with the change.
/// The order is only a preference, so the wait for each other machine is bounded.
async fn holder_goes_last(
    ctx: &Context,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    all: &[&TalosMachine],
) -> Result<(), Blocked> {
    let restarts = |m: &TalosMachine| {
        imminent_changes(ctx, cluster, m, all)
            .iter()
            .any(|(entry, _)| restarts_api_server(&entry.map))
    };
    // The other control planes wait for an open entry.
    if machine.holds_virtual_ip()
        && !is_in_progress(machine)
        && restarts(machine)
        && let Some(first) = all
            .iter()
            .find(|m| m.is_control_plane() && !m.holds_virtual_ip() && restarts(m))
    {
        let observed = ctx
            .observed
            .clusters
            .get(&cluster.uid().unwrap_or_default());
        let waited =
            observed
                .holder_waits
                .lock()
                .await
                .note(&first.name_any(), true, ctx.clock.now());
        if waited >= Some(ctx.settings.configuration_trial) {
            return Ok(());
        }
        let message = format!(
            "waiting for {}, because the holder of the virtual IP restarts its API server last",
            first.name_any()
        );
        return Err(Blocked::new(Reason::Waiting, message));
    }
    Ok(())
}

fn may_start(
    survey: &Survey,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    all: &[&TalosMachine],
) -> Result<(), Blocked> {
    let name = machine.name_any();
    let mut machines = vec![Machine {
        health: Health::Available,
        ..survey.facts(&name, State::Waiting)
    }];
    for other in all
        .iter()
        .filter(|m| m.name_any() != name && !m.is_being_deleted())
    {
        let mut facts = survey.facts(&other.name_any(), state(other, cluster));
        if facts.health == Health::Unknown {
            // The Nodes have not been read yet.
            facts.health = Health::Available;
        }
        machines.push(facts);
    }
    let schedule = Schedule {
        machines,
        limit: survey.limit(cluster),
        named: false,
        hold: None,
        rival: None,
    };
    schedule.may_start(0).map(drop).map_err(|wait| {
        Blocked::new(
            match wait {
                Wait::Unavailable(_) | Wait::ZeroLimit => Reason::MaxUnavailable,
                _ => Reason::Waiting,
            },
            match wait {
                Wait::Unavailable(_) => {
                    format!("{wait}. Repair or remove them, or raise the limit")
                }
                _ => wait.to_string(),
            },
        )
    })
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
        // `order` requires a canary for each value.
        proves: true,
        delaying: applied.is_some_and(|c| {
            is_delaying(elapsed(&c.last_transition_time), cluster.rollout().delay())
        }),
    }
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
