//! Keeps the standing of each changed machine up to date.

use ichor_api::conditions::READY;
use ichor_api::machine::ConfigurationEntry;
use ichor_api::operation::OperationPhase::Running;
use ichor_api::recovery::{ExpectedWorkload, LossKind, Recovery, WorkloadRecord};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_machine_config::disruption::is_restarting;
use ichor_machine_config::on_record;
use ichor_rollout::standing::{Standing, is_suspect, observe};
use ichor_rollout::workloads::{self, Census, Interest};
use ichor_rollout::{Machine, stored};
use ichor_rules::availability::reported_node_ready;
use kube::ResourceExt as _;

use crate::probe::health;
use crate::probe::recovery::{read, timing};
use crate::probe::workloads::Pods;
use crate::runtime::context::Context;
use crate::runtime::time::{elapsed, stamp};
use crate::status::write;

/// Updates `status.recovery`.
pub async fn follow(ctx: &Context, machine: TalosMachine) -> kube::Result<TalosMachine> {
    let machine = Box::pin(super::registries::follow(ctx, machine)).await?;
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
    let workloads = Box::pin(judge_workloads(ctx, &machine, &operations)).await;
    let healthy_boot = Box::pin(healthy_boot(ctx, &machine, next.as_deref())).await;
    let mut next = stored::recovery(&machine, next, workloads, &stamp());
    if let Some(record) = &mut next {
        let may_be_tried = on_record(&machine).iter().any(ConfigurationEntry::is_open);
        record.since_healthy_boot.retain(|changed| {
            healthy_boot.is_none_or(|boot| changed.boot_id == boot)
                && (may_be_tried || !changed.entries.is_empty())
        });
    }
    next.take_if(|r| r.proven && r.workloads.is_none() && r.since_healthy_boot.is_empty());
    write(&ctx.client, &machine, |status| status.recovery = next).await
}

/// The machine's current boot, if it is healthy and proves the settings of an earlier boot.
async fn healthy_boot<'m>(
    ctx: &Context,
    machine: &'m TalosMachine,
    unproven: Option<&Recovery>,
) -> Option<&'m str> {
    let boot = &machine.installer_facts()?.boot_id;
    let is_pending = unproven.is_some_and(|r| r.boot_id.is_some() || !r.losses.is_empty());
    if machine.since_healthy_boot().first()?.boot_id == *boot
        || is_pending
        || !machine.is(READY)
        // A crashing service runs briefly.
        || elapsed(&machine.condition(READY)?.last_transition_time) < ctx.settings.configuration_watch
        || machine.unready_control_plane().is_some()
    {
        return None;
    }
    // A Node keeps the status of its previous boot for a while.
    let cluster = ctx.watched_cluster(&machine.namespace()?, &machine.spec.cluster_ref.name)?;
    let managed = ctx.credentials.kubernetes(&cluster).await.ok()?;
    let node = read(ctx, &managed, machine, &machine.identity().node_name?)
        .await
        .ok()??;
    node.boot_id
        .is_none_or(|id| id.is_empty() || id == *boot)
        .then_some(boot)
}

/// Records the workloads that the drain of `machine` is about to evict.
pub async fn expect(
    ctx: &Context,
    machine: &TalosMachine,
    running: Vec<ExpectedWorkload>,
) -> kube::Result<TalosMachine> {
    let facts = Machine::reported(machine);
    let mut record = facts.workloads.unwrap_or_default();
    workloads::expect(&mut record, running);
    record.watched_since = None;
    let next = stored::recovery(machine, facts.record, Some(record), &stamp());
    write(&ctx.client, machine, |status| status.recovery = next).await
}

async fn judge_workloads(
    ctx: &Context,
    machine: &TalosMachine,
    operations: &[&TalosOperation],
) -> Option<Box<WorkloadRecord>> {
    let stored = machine.workload_record()?;
    let (namespace, name) = (machine.namespace()?, machine.name_any());
    // With an empty cache, the rollout would seem to have ended.
    let cluster = ctx.watched_cluster(&namespace, &machine.spec.cluster_ref.name);
    let Some(cluster) = cluster.filter(|_| ctx.has_listed_operations()) else {
        return Some(Box::new(stored.clone()));
    };
    let others = ctx.watched_in(&cluster);
    let others = others
        .iter()
        .map(AsRef::as_ref)
        .filter(|m: &&TalosMachine| m.metadata.name != machine.metadata.name);
    let facts = |m| Machine::of(m, reported_node_ready(m), operations.iter().copied());
    let machines: Vec<_> = std::iter::once(machine).chain(others).map(facts).collect();
    let timing = timing(ctx);
    let census = match workloads::interest(&machines, 0, &timing) {
        Interest::None => None,
        interest => census(ctx, &cluster, &machines, interest).await,
    };
    let is_unfinished = operations.iter().any(|o| {
        !o.phase().is_over() && o.entry(&name).is_some_and(|own| own.started_at.is_some())
    });
    workloads::observe(&machines, 0, census.as_ref(), is_unfinished, &timing)
}

/// The census for the first of `machines`, if it is needed and can be read.
async fn census(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[Machine],
    interest: Interest,
) -> Option<Census> {
    let pods = Pods::new(ctx, &ctx.credentials.kubernetes(cluster).await.ok()?);
    if interest == Interest::OwnNode {
        let local = pods.on_node(machines[0].node.as_ref()?).await.ok()?.owners;
        workloads::watched(machines)
            .find(|owner| local.get(owner).is_some_and(|own| !own.unready.is_empty()))?;
    }
    pods.census(machines).await.ok()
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
    let timing = timing(ctx);
    Some(observe(record, Some(&node), &checks, has_returned, &timing))
}
