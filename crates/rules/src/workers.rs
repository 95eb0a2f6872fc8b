//! The `last-worker` rule: an operation must leave a machine that can run workloads.
//!
//! Removals, reboots, shutdowns and withdrawn approvals share the rule and its messages.
//!
//! Another worker counts if it is approved, Ready, not being removed and `Schedulable`. A tainted worker counts only
//! if the target is itself tainted or cordoned. For a reboot, a Node without a TalosMachine counts too. With
//! `schedulable: auto`, a worker that the agent never identified is not protected. Deleting the TalosCluster lifts
//! the rule.

use ichor_api::cluster::Schedulable;
use ichor_api::conditions::{BlockedReason, NODE_READY, READY, SCHEDULABLE, SchedulableReason};
use ichor_api::{Condition, ConditionStatus, MachineRole, TalosMachine, names};
use kube::ResourceExt as _;

use crate::deletion::list;
use crate::verdict::{Check, Rule};
use ichor_text::count;
use ichor_text::shell::Command;

/// Whether a machine can take over pods, according to its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
enum Availability {
    #[display("available")]
    Available,
    #[display("tainted")]
    Tainted,
    #[display("cordoned")]
    Cordoned,
    #[display("under pressure")]
    UnderPressure,
    #[display("not Ready")]
    Unhealthy,
    #[display("status missing or out of date")]
    Unknown,
}

impl Availability {
    fn of(machine: &TalosMachine) -> Self {
        let Some(ready) = current(machine, READY) else {
            return Self::Unknown;
        };
        if ready.status != ConditionStatus::True || is_false(machine, NODE_READY) {
            return Self::Unhealthy;
        }
        let Some(schedulable) = current(machine, SCHEDULABLE) else {
            return Self::Unknown;
        };
        match (
            schedulable.status,
            SchedulableReason::of(schedulable.reason),
        ) {
            (ConditionStatus::True, _) => Self::Available,
            (ConditionStatus::False, Some(SchedulableReason::Tainted)) => Self::Tainted,
            (ConditionStatus::False, Some(SchedulableReason::Cordoned)) => Self::Cordoned,
            (ConditionStatus::False, Some(SchedulableReason::UnderPressure)) => Self::UnderPressure,
            _ => Self::Unknown,
        }
    }
}

/// The condition, unless it describes an earlier generation of the object.
fn current<'m>(machine: &'m TalosMachine, kind: &str) -> Option<&'m Condition> {
    machine.condition(kind).filter(|condition| {
        let generations = condition
            .observed_generation
            .zip(machine.metadata.generation);
        generations.is_none_or(|(observed, latest)| observed >= latest)
    })
}

fn is_false(machine: &TalosMachine, kind: &str) -> bool {
    machine
        .condition(kind)
        .is_some_and(|c| c.status == ConditionStatus::False)
}

/// The approved machines of `role` that are not being removed.
fn remaining(machines: &[TalosMachine], role: MachineRole) -> impl Iterator<Item = &TalosMachine> {
    machines
        .iter()
        .filter(move |m| m.spec.role == role && m.spec.approved && !m.is_being_deleted())
}

/// Refuses to take `target` out of service when no other machine could run its pods.
///
/// `machines` are all machines of the cluster, control planes included. `waived` means that a
/// user with the RBAC verb `override` has allowed the operation.
///
/// The agent evaluates the rule again after it has cordoned the target. That cordon must neither
/// lift the protection of a sole worker nor block an operation that was allowed.
pub fn last_worker(
    machines: &[TalosMachine],
    target: &TalosMachine,
    schedulable: Schedulable,
    waived: bool,
) -> Check {
    let name = target.name_any();
    if target.spec.role != MachineRole::Worker || !target.spec.approved {
        let message = format!("{name} is not an approved worker");
        return Check::proceed(Rule::LastWorker, None, message);
    }
    let mut candidates: Vec<_> = remaining(machines, MachineRole::Worker)
        .filter(|m| m.metadata.name != target.metadata.name)
        .collect();
    let can_take_over = |worker: &&&TalosMachine| match Availability::of(worker) {
        Availability::Available => true,
        // Otherwise no worker could be rebooted in a cluster where all are tainted.
        Availability::Tainted => is_false(target, SCHEDULABLE),
        Availability::Cordoned
        | Availability::UnderPressure
        | Availability::Unhealthy
        | Availability::Unknown => false,
    };
    let others = candidates.iter().filter(can_take_over).count();
    let numbers = i64::try_from(others).ok().map(|n| (n + 1, n));
    if others > 0 {
        let message = format!("{} available without {name}", count(others, "worker"));
        return Check::proceed(Rule::LastWorker, numbers, message);
    }
    let waiver = || waived.then(|| "an override allows this".to_owned());
    if let Some(cause) = exemption(machines, target, schedulable).or_else(waiver) {
        let message = format!("no worker other than {name} is available, but {cause}");
        return Check::proceed(Rule::LastWorker, numbers, message);
    }
    let cause = if schedulable == Schedulable::False {
        "the TalosCluster's spec.schedulable is \"false\""
    } else {
        // Control planes are tainted by default, which needs no explanation.
        let control_planes = remaining(machines, MachineRole::ControlPlane);
        candidates.extend(control_planes.filter(|m| Availability::of(m) != Availability::Tainted));
        "no control plane accepts pods"
    };
    Check::refuse(
        Rule::LastWorker,
        BlockedReason::LastWorker,
        numbers,
        format!(
            "{name} is the only available worker (1 now, 0 after), and {cause}.{} \
             Add, repair or uncordon another worker first",
            unavailable(&candidates)
        ),
    )
}

/// The request that [`last_worker`] has checked. Each has its own way to waive the rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// A removal or a reset.
    Removal,
    /// A reboot, a shutdown or an upgrade.
    Downtime,
    /// Withdrawing the approval.
    Withdrawal,
}

/// Adds to a refusal of [`last_worker`] how to waive it for `request`.
pub fn with_waiver(mut check: Check, target: &TalosMachine, request: Request) -> Check {
    if check.reason() != Some(BlockedReason::LastWorker) {
        return check;
    }
    let waiver = match request {
        Request::Removal => {
            let mut waive = Command::new("kubectl annotate")
                .object("tm", target.name_any())
                .arg(format_args!("{}=true", names::ALLOW_LAST_WORKER))
                .words("--overwrite");
            if let Some(namespace) = target.namespace() {
                waive = waive.namespace(namespace);
            }
            format!("To remove it anyway, which requires the RBAC verb override: {waive}")
        }
        Request::Downtime => {
            "To accept the downtime, repeat the request with --allow-downtime. Automatic work requires spec.rollout.allowDowntime".to_owned()
        }
        Request::Withdrawal => "A user with the RBAC verb override can proceed anyway".to_owned(),
    };
    check.cause.message = format!("{}. {waiver}", check.cause.message);
    check
}

/// Why the cluster can do without its last worker.
fn exemption(
    machines: &[TalosMachine],
    target: &TalosMachine,
    schedulable: Schedulable,
) -> Option<String> {
    match schedulable {
        Schedulable::False => None,
        Schedulable::True => Some("the TalosCluster's spec.schedulable is \"true\"".to_owned()),
        // Ichor sends nothing to a machine that it has never identified.
        Schedulable::Auto if target.identity().node_id.is_none() => {
            Some("this machine was never seen in the cluster".to_owned())
        }
        // A repair. `Ready=False` is not enough: pods keep running when only the Talos API is down.
        Schedulable::Auto if is_false(target, NODE_READY) => {
            Some("this machine's Node is already NotReady".to_owned())
        }
        Schedulable::Auto => remaining(machines, MachineRole::ControlPlane)
            .find(|m| Availability::of(m) == Availability::Available)
            .map(|m| format!("control plane {} accepts pods", m.name_any())),
    }
}

/// A sentence that says why each machine does not count, or nothing without machines.
fn unavailable(machines: &[&TalosMachine]) -> String {
    if machines.is_empty() {
        return String::new();
    }
    let describe = |m: &&TalosMachine| format!("{} ({})", m.name_any(), Availability::of(m));
    let described: Vec<_> = machines.iter().map(describe).collect();
    format!(" Unavailable: {}.", list(&described))
}

/// Refuses to set `spec.schedulable` to `"false"` while no worker is available.
pub fn turning_unschedulable(
    machines: &[TalosMachine],
    from: Schedulable,
    to: Schedulable,
) -> Check {
    let (available, others): (Vec<_>, Vec<_>) =
        remaining(machines, MachineRole::Worker).partition(|m| {
            matches!(
                Availability::of(m),
                Availability::Available | Availability::Tainted
            )
        });
    let numbers = i64::try_from(available.len()).ok().map(|n| (n, n));
    if to == Schedulable::False && from != Schedulable::False && available.is_empty() {
        return Check::refuse(
            Rule::LastWorker,
            BlockedReason::LastWorker,
            numbers,
            format!(
                "spec.schedulable cannot be set to \"false\": no worker is available, so workloads would have nowhere to run.{} \
                 Add, repair or uncordon a worker first. A user with the RBAC verb override on this TalosCluster can make the change anyway",
                unavailable(&others)
            ),
        );
    }
    let message = format!("{} available", count(available.len(), "worker"));
    Check::proceed(Rule::LastWorker, numbers, message)
}
