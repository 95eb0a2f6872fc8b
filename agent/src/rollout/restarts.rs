//! Applies the scheduler and the gates to configuration changes that restart something.

use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason};
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine};
use ichor_machine_config::on_record;
use jiff::Timestamp;
use kube::ResourceExt as _;

use super::gates;
use super::schedule::{Health, Machine, Schedule, State, Wait};
use super::survey::{Survey, is_delaying};
use crate::procedures::configure::{is_disruptive, reported_reason};
use crate::procedures::reboot::Refusal;
use crate::runtime::context::Context;
use crate::runtime::time::elapsed;

/// Checks that the healthy `machine` may receive such a change now. `all` must be a direct read.
pub async fn check(
    ctx: &Context,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    all: &[&TalosMachine],
) -> Result<(), Refusal> {
    gates::schedule(cluster, Timestamp::now())?;
    let mut survey = Survey::watched(
        ctx,
        &cluster.namespace().unwrap_or_default(),
        &cluster.name_any(),
    );
    // Most queued machines stop here, without further reads.
    may_start(&survey, cluster, machine, all)?;
    let managed = survey.read_nodes(ctx, cluster).await?;
    survey.pass_gates(ctx, &managed, cluster, None).await?;
    may_start(&survey, cluster, machine, all)
}

fn may_start(
    survey: &Survey,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    all: &[&TalosMachine],
) -> Result<(), Refusal> {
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
    schedule.may_start(0).map(drop).map_err(|wait| Refusal {
        reason: ConfigurationReason::Waiting.as_str(),
        message: match wait {
            Wait::Unavailable(_) => format!("{wait}. Repair or remove them, or raise the limit"),
            _ => wait.to_string(),
        },
    })
}

fn state(machine: &TalosMachine, cluster: &TalosCluster) -> State {
    if reported_reason(machine) == Some(ConfigurationReason::NotWell) {
        return State::Failed;
    }
    if on_record(machine).iter().any(is_disruptive) {
        return State::Booting;
    }
    let applied = machine
        .condition(CONFIG_APPLIED)
        .filter(|c| c.status == ConditionStatus::True);
    State::Healthy {
        // `order` requires a canary for each value.
        proves: true,
        delaying: applied.is_some_and(|c| {
            is_delaying(elapsed(&c.last_transition_time), cluster.rollout().delay())
        }),
    }
}
