//! Adds to an upgrade's plan its timing, and the checks that the agent makes before each reboot.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use ichor_api::operation::{NodeAction, OperationPhase};
use ichor_api::reason::Reason;
use ichor_api::start::Start;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_diagnosis::State;
use ichor_diagnosis::history::{self, Pace};
use ichor_diagnosis::operation::awaits_user;
use ichor_rollout::Wait;
use ichor_rules::verdict::Rule;
use ichor_storage::Problem;
use ichor_text::shell::Command;
use ichor_text::{abridged, count};

use crate::plan::gather::{self, Snapshot};
use crate::plan::{DRAIN, Plan, rollout, storage};
use crate::resources::{self, is_active_rollout, name_of};
use crate::session::Session;
use crate::view::upgrade::{Obstacle, Preview};

/// How long the machines' pods are read. A large cluster must not delay a corrected version.
const PATIENCE: Duration = Duration::from_secs(15);
const REBOOTS: &str = "drains and the last worker";

/// A read that fails becomes a note, because the plan must not prevent setting a corrected version.
pub(super) async fn check(
    session: &Session,
    preview: &mut Preview,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) {
    let (name, here) = (
        name_of(&cluster.metadata),
        session.given.at(&session.namespace),
    );
    let (snapshot, mut past) = tokio::join!(
        Snapshot::read(session, name),
        resources::history(session, name)
    );
    let operations = snapshot
        .as_ref()
        .map_or(&[][..], |snapshot| &snapshot.operations);
    let current = operations
        .iter()
        .find(|o| is_active_rollout(o) && o.planned_for().is_some() && !o.is_superseded(cluster));
    for group in ichor_diagnosis::group_all([cluster], machines, operations, None) {
        let present = history::update(&mut past, &group, None, session.clock().now);
        let own = current.and_then(|o| present.get(o.metadata.uid.as_ref()?));
        if let Some(cause) = own
            .filter(|own| own.state == State::NeedsAction)
            .and_then(|own| own.cause.as_ref())
        {
            let message = format!(
                "this upgrade has stopped. For the cause and the fix: kubectl ichor why{here}"
            );
            let machine = Some(cause.machine.as_str()).filter(|name| !name.is_empty());
            preview.obstacles.push(obstacle(
                Reason::parse(&cause.reason).unwrap_or(Reason::Paused),
                machine,
                message,
            ));
        }
    }
    let hop = &preview.plan.hops[0];
    let names: Vec<_> = hop.machines.iter().map(|m| m.name.as_str()).collect();
    let fleet = rollout::fleet(hop.change(cluster), &names, cluster, machines, &[]);
    let is_started =
        current.is_some_and(|o| Start::stored(&o.metadata).is_some() && !awaits_user(o));
    let is_unscheduled = is_started || (0..names.len()).any(|at| fleet.check_time(at).is_ok());
    let talos = preview
        .plan
        .hops
        .iter()
        .filter(|hop| hop.component == Component::Talos);
    let names: BTreeSet<_> = talos
        .flat_map(|hop| &hop.machines)
        .map(|m| &m.name)
        .chain(&preview.plan.staged_reboots)
        .collect();
    let rebooted: Vec<_> = machines
        .iter()
        .filter(|m| {
            m.metadata
                .name
                .as_ref()
                .is_some_and(|name| names.contains(name))
        })
        .cloned()
        .collect();
    preview.add_timing(
        cluster,
        is_unscheduled,
        Pace::of(&past.changes),
        session.clock(),
    );

    let mut unseen = BTreeSet::new();
    if fleet.limit == 0 && rebooted.iter().any(|m| !m.is_control_plane()) {
        preview.obstacles.push(obstacle(
            Reason::MaxUnavailable,
            None,
            Wait::ZeroLimit.to_string(),
        ));
    }
    match storage::for_rollout(session, cluster, current).await {
        Ok(recovery) => {
            let problems = recovery.beyond(None);
            preview.obstacles.extend(problems.first().map(|first| {
                obstacle(first.state.reason().into(), None, Problem::list(&problems))
            }));
            preview
                .notes
                .extend(storage::warnings(&recovery).filter(|_| !rebooted.is_empty()));
        }
        Err(cause) => _ = unseen.insert(cause.to_string()),
    }

    let mut entries = operations
        .iter()
        .filter(|o| !o.phase().is_over())
        .flat_map(ichor_api::TalosOperation::entries);
    match &snapshot {
        // That machine's own drain uses up the budgets for now.
        Ok(_) if let Some(busy) = entries.find(|own| own.phase == OperationPhase::Running) => {
            unseen.extend(
                rebooted
                    .first()
                    .map(|_| format!("{REBOOTS}, while {} is being changed", busy.name)),
            );
        }
        Ok(snapshot) => {
            let each = stream::iter(&rebooted).map(|machine| {
                gather::plan_in(session, snapshot, machine, Some(NodeAction::Reboot))
            });
            let mut plans = Box::pin(
                each.buffered(gather::CONCURRENCY)
                    .take_until(tokio::time::sleep(PATIENCE)),
            );
            let mut left = rebooted.len();
            while let Some(plan) = plans.next().await {
                left -= 1;
                preview.obstacles.extend(
                    plan.iter()
                        .flat_map(|plan| of_machine(plan, cluster, &here)),
                );
                unseen.extend(plan.map_or_else(
                    |error| vec![format!("{REBOOTS}: {error}")],
                    |plan| plan.unseen,
                ));
            }
            unseen.extend((left > 0).then(|| format!("the drains of {}, for lack of time. To check them: kubectl ichor plan reboot --all{here}", count(left, "machine"))));
        }
        Err(error) => unseen.extend(rebooted.first().map(|_| format!("{REBOOTS}: {error}"))),
    }
    if unseen.is_empty() && preview.obstacles.is_empty() && !rebooted.is_empty() {
        preview
            .notes
            .push("No drain or replicated storage would block the upgrade now.".to_owned());
    }
    preview
        .notes
        .extend(unseen.iter().map(|what| format!("Not checked: {what}")));
}

fn obstacle(reason: Reason, machine: Option<&str>, message: String) -> Obstacle {
    Obstacle {
        reason: reason.as_str(),
        machine: machine.map(str::to_owned),
        message,
    }
}

/// The checks of a reboot that do not pass by themselves, unlike the lock or a restarting peer.
fn of_machine(plan: &Plan, cluster: &TalosCluster, here: &str) -> Vec<Obstacle> {
    let name = &plan.machine;
    let found = plan.checks.iter().filter_map(|check| {
        if check.rule == DRAIN && !check.passes() {
            let pods = plan.pods.iter().filter(|pod| pod.blocked_by.is_some());
            let pods: Vec<_> = pods.map(|pod| format!("{}/{}: {}", pod.namespace, pod.name, pod.detail)).collect();
            let cause = if pods.is_empty() { check.message.clone() } else { abridged(&pods, 2) };
            let details = Command::new("kubectl ichor plan reboot").arg(name);
            return Some((Reason::DrainFailed, format!("on {name}, {cause}. For the fix: {details}{here}")));
        }
        // A requested reboot of the last control plane that accepts pods only warns.
        let is_last = !check.passes() || (plan.is_last_node && cluster.spec.control_plane.count > 1);
        (check.rule == Rule::LastWorker.as_str() && is_last && !cluster.rollout().allow_downtime).then(|| {
            (Reason::LastWorker, format!("no other Node can take the workloads of {name}. To accept that downtime, set spec.rollout.allowDowntime to true"))
        })
    });
    let mut found: Vec<_> = found.collect();
    found.dedup();
    found
        .into_iter()
        .map(|(reason, message)| obstacle(reason, Some(name), message))
        .collect()
}
