//! Keeps the standing of each changed machine up to date.

use ichor_api::operation::OperationPhase::Running;
use ichor_api::recovery::{LossKind, Recovery};
use ichor_api::{TalosMachine, TalosOperation};
use ichor_machine_config::disruption::is_restarting;
use ichor_rollout::Machine;
use ichor_rollout::standing::{Standing, is_suspect, observe};
use ichor_rules::availability::reported_node_ready;
use kube::ResourceExt as _;

use crate::probe::health;
use crate::probe::recovery::{read, timing};
use crate::runtime::context::Context;
use crate::runtime::time::elapsed;
use crate::status::write;

/// Updates `status.recovery`.
pub async fn follow(ctx: &Context, machine: TalosMachine) -> kube::Result<TalosMachine> {
    let is_changing = machine.intent().is_some() || is_restarting(&machine);
    if is_changing || machine.status.as_ref().is_none_or(|s| s.recovery.is_none()) {
        return Ok(machine);
    }
    let operations = ctx.operations_around(&machine);
    let operations: Vec<_> = operations.iter().map(AsRef::as_ref).collect();
    let mut next = Machine::of(&machine, None, operations.iter().copied()).record;
    if let Some(record) = &mut next
        && standing(ctx, &machine, record, &operations).await == Some(Standing::Proven)
    {
        next = None;
    }
    write(&ctx.client, &machine, |status| status.recovery = next).await
}

/// Updates `record`, unless the Node cannot be read or has yet to reboot.
async fn standing(
    ctx: &Context,
    machine: &TalosMachine,
    record: &mut Recovery,
    operations: &[&TalosOperation],
) -> Option<Standing> {
    if !reported_node_ready(machine)? {
        return Some(observe(record, None, &[], false, &timing(ctx)));
    }
    let (namespace, name) = (machine.namespace()?, machine.name_any());
    let cluster = ctx.watched_cluster(&namespace, &machine.spec.cluster_ref.name)?;
    let managed = ctx.credentials.kubernetes(&cluster).await.ok()?;
    let node = machine.identity().node_name?;
    let node = read(ctx, &managed, machine, &node).await.ok()??;
    let is_recent = elapsed(&record.changed_at) < ctx.settings.return_wait;
    if is_recent && record.boot_id.is_some() && record.boot_id == node.boot_id {
        return None;
    }
    let mut others = ctx.watched_of(&namespace, &cluster.name_any());
    others.retain(|other| other.name_any() != name && !record.health_checks.is_empty());
    let facts = |other: &TalosMachine| Machine::of(other, None, operations.iter().copied());
    let others: Vec<_> = others.iter().map(|other| facts(other)).collect();
    let may_begin = is_suspect(record, is_recent, &others);
    let is_lost = |check: &str| record.loss(LossKind::HealthCheck, check).is_some();
    let is_open = |check: &String| may_begin || !record.recovered_checks.contains(check);
    let is_watched =
        |check: &String| is_lost(check) || (is_open(check) && record.health_checks.contains(check));
    let mut checks = health::results(&managed, &cluster, is_watched).await;
    checks.retain(|check| may_begin || check.passes == Some(true) || is_lost(&check.digest));
    let unfinished = operations.iter().filter(|o| !o.phase().is_over());
    let mut entries = unfinished.filter_map(|o| o.entry(&name));
    let steady = Some(ctx.settings.daemon_set_steady);
    let has_returned =
        entries.all(|m| m.phase != Running || m.recovered_at.as_ref().map(elapsed) >= steady);
    Some(observe(
        record,
        Some(&node),
        &checks,
        has_returned,
        &timing(ctx),
    ))
}
