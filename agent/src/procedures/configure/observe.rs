//! Reads the state of one machine, its cluster and its patches for one configuration step.

use std::borrow::Cow;
use std::sync::Arc;

use ichor_api::conditions::READY;
use ichor_api::operation::OperationPhase;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine};
use ichor_fleet::patch::{outstanding, settle_time};
use ichor_k8s::reader::ReadError;
use ichor_machine_config::Wanted;
use ichor_machine_config::boot::{self, Reboots};
use ichor_machine_config::disruption::only_boot_changes;
use ichor_machine_config::repair::only_fixes;
use ichor_rollout::stored::undoes_at_boot;
use ichor_rules::taken_back::with_taken_back;

use super::admit::Start;
use super::assess::{Observed, Readings, assess, unchanged_for};
use super::contract::Order;
use super::health::{Unhealthy, check_entries, check_machine};
use super::new_pods::check_dns;
use super::planning::{PlanError, Planner, without_waived_conflicts};
use super::record::Record;
use super::repair::{Repair, quorum_risk};
use super::state::State;
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::probe::etcd::{self, History};
use crate::probe::facts::{NodeFact, TargetFact};
use crate::probe::machines::{self, related};
use crate::probe::patches::are_current;
use crate::probe::{look, read_node};
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::runtime::seal;
use crate::runtime::time::{elapsed, stamp};
use crate::safeguards::mode;
use crate::safeguards::restore::Hold;
use crate::status::activity::operations;
use crate::status::overwrite;
use ichor_api::restore::HeldWorkKind;
use kube::ResourceExt as _;

const STALE_PATCHES: &str = "waiting for the agent to load the latest patches. If this persists, check the agent's log for a TalosConfigPatch that it cannot read";

/// `before` is set for the final check before a call, which the machine's record already shows as
/// in progress.
pub(super) async fn observe(
    ctx: &Context,
    key: &Key,
    order: &'static dyn Order,
    run: &mut Run<State>,
    before: Option<&Observed>,
) -> Result<Observed, PassError> {
    let machine: Option<TalosMachine> = ctx.reader.get(&key.namespace, &key.name).await?;
    let cluster = key.read_cluster(ctx).await?;
    let machine =
        machine.filter(|m| m.metadata.uid.as_ref() == Some(&key.uid) && !m.is_being_deleted());
    let machine = machine.ok_or(PassError::Gone)?;
    let cluster = cluster.filter(|cluster| !cluster.is_being_deleted());
    let cluster = cluster.ok_or(PassError::Gone)?;
    // Fails if the CRD was deleted, so that machines keep their configuration.
    let none = Some("metadata.name=none");
    let kind: Result<Vec<TalosConfigPatch>, ReadError> =
        ctx.reader.list(&key.namespace, none).await;
    if kind.as_ref().is_err_and(ReadError::is_undefined) {
        // The settle time restarts when the CRD returns.
        run.state.settled = None;
    }
    kind?;
    let patches = ctx.patches().ok_or(PassError::Gone)?;
    let defaults = [ctx.settings.configuration_settle, ctx.settings.return_wait];
    let settle = settle_time(&cluster, &patches, defaults);
    // After a withdrawn request, the earlier passes repeat the reads of the final check.
    let reads_directly = run.reads_directly() || run.state.was_withdrawn;
    let uses_cache = !reads_directly && !run.lock.is_held();
    let mut rest = ctx.watched_in(&cluster);
    rest.retain(|other| other.metadata.name != machine.metadata.name);
    // One instant for both uses, so that a pass that uses the cache cannot settle afterwards.
    let started = ctx.clock.now();
    let old_labels = run.state.labels.replace(machine.labels().clone());
    if old_labels.is_some_and(|old| old != *machine.labels()) {
        run.state.relabeled_at = Some(started);
    }
    let is_urgent = run
        .state
        .relabeled_at
        .is_none_or(|at| started.saturating_sub(at) >= settle)
        && ctx
            .patch_changes()
            .are_urgent(&cluster, &patches, settle, started);
    let wait = if is_urgent {
        std::time::Duration::ZERO
    } else {
        settle
    };
    let cached = uses_cache
        .then(|| ichor_machine_config::due(&patches, &machine, &sorted(&machine, &rest)))
        .filter(|due| {
            let is_settled = unchanged_for(&mut run.state, due, started) >= wait;
            !may_begin(&machine, due, is_settled)
        });
    if cached.is_none() {
        rest = machines::current(ctx, &key.namespace, &key.cluster).await?;
        rest.retain(|other| other.metadata.name != machine.metadata.name);
    }
    let others = sorted(&machine, &rest);
    let due = cached.unwrap_or_else(|| ichor_machine_config::due(&patches, &machine, &others));
    let unchanged = before.map_or(&machine, |before| &before.machine);
    let wanted = if let Some(fixes) = only_fixes(&due, unchanged) {
        Cow::Owned(fixes)
    } else if order.stages_first(ctx, &cluster, &machine)
        || boot::must_unstage(unchanged, &others, &stamp())
    {
        Cow::Owned(only_boot_changes(&due, &machine))
    } else {
        Cow::Borrowed(&due)
    };

    let recorded = without_waived_conflicts(&machine, &wanted);
    let changes = outstanding(&wanted, &recorded, &machine);
    let is_reverting = boot::is_reverting(&machine);

    let state = &mut *run.state;
    let settles_in = wait.saturating_sub(unchanged_for(state, &due, started));
    // Pending and staged changes had settled when they were recorded.
    let settled =
        settles_in.is_zero() || is_reverting || (changes.is_empty() && machine.waits_for_boot());
    // A change is recorded as pending before it is staged, so no other machine needs this list.
    let mut reboots = if machine.waits_for_boot() {
        Reboots::of(
            &operations(ctx, &key.namespace, &key.cluster).await?,
            cluster.rollout().allow_downtime,
        )
    } else {
        Reboots::default()
    };
    reboots.now = Some(stamp());
    reboots.upgrade_due = cluster.upgrade_is_due() && !undoes_at_boot(&machine);

    let control_planes = if machine.is_control_plane() {
        Some(related(ctx, &key.namespace, &key.cluster, &key.name).await?)
    } else {
        None
    };
    let config = ctx.credentials.talos(&cluster).await;
    let ((target, talos), observation) =
        tokio::join!(look(ctx, &machine, config.as_deref(), false), async {
            let config = config.as_ref().ok()?;
            let known = with_taken_back(&cluster, control_planes.as_ref()?);
            Some(etcd::observe(ctx, config, &known, History::of(Some(&cluster)), None).await)
        });
    let kubernetes = ctx.credentials.kubernetes(&cluster).await;
    let node = read_node(&kubernetes, &machine, &target).await;
    let seal = seal::if_available(ctx).await;
    let manages_kubernetes = cluster.target_version(Component::Kubernetes).is_some();
    let planner = Planner {
        context: ichor_machine_config::Context {
            seal: seal.map(|key| key as _),
            manages_kubernetes,
            ..ichor_machine_config::Context::new(&patches, &machine)
        },
        all: &others,
        recorded: &recorded,
        wanted: &wanted,
        reboots: &reboots,
        key: seal,
        settled,
        kubernetes: kubernetes.as_ref().ok(),
    };
    let (mut record, mut unchecked, mut repair) = (Record::of(&machine), Vec::new(), None);
    let mut name_servers_silent = false;
    let (planned, health, boot_id) = match (&target, &talos) {
        (TargetFact::Answers(answer), Some(talos))
            if machine.identity().node_id.as_ref() == Some(&answer.node_id) =>
        {
            let planned = Box::pin(planner.run(talos, &answer.boot_id, state, &mut record)).await;
            let plan = planned.as_ref().ok().map(|planned| &planned.plan);
            repair = match before {
                Some(before) => before.snapshot.repair,
                None => Repair::of(&machine, &changes, plan, &ctx.settings),
            };
            let health = match (
                check_machine(
                    &machine,
                    answer,
                    &node,
                    observation.as_ref(),
                    plan,
                    repair.is_some(),
                ),
                &planned,
            ) {
                (Ok(()), Ok(planned)) => {
                    let checks = async {
                        let silent = &mut name_servers_silent;
                        check_entries(ctx, &machine, talos, planned, &recorded, silent).await?;
                        check_dns(ctx, &machine, &patches, planned, cluster.is_local()).await
                    };
                    Box::pin(checks)
                        .await
                        .map(|warning| unchecked.extend(warning))
                }
                (health, _) => health,
            };
            (planned, health, Some(answer.boot_id.as_str()))
        }
        (target, _) => {
            let why = match target {
                TargetFact::Answers(_) => "a different machine responds at spec.address",
                TargetFact::Maintenance { .. } => "the machine is in maintenance mode",
                TargetFact::Credentials { why } => why,
                TargetFact::Silent { .. } => "the machine's Talos API is unreachable",
            };
            (
                Err(PlanError::Unreachable(why.to_owned())),
                Err(Unhealthy::Unknown(why.to_owned())),
                None,
            )
        }
    };
    // The end of a trial needs no exception, because no gate holds it.
    let is_safe_to_halt = !is_reverting && overwrite::overwritten(&machine).is_none();
    let readings = Readings {
        halt: halt(ctx, &cluster, &machine).filter(|_| is_safe_to_halt),
        repair,
        has_turn: before.is_some() && repair.is_some(),
        quorum_risk: observation.and_then(|etcd| quorum_risk(&machine, &etcd)),
        awaits_services: target
            .answer()
            .is_some_and(|answer| !answer.waiting_services.is_empty())
            && may_unblock_boot(ctx, &machine),
        order,
        machine: machine.clone(),
        all: &others,
        patches: &patches,
        wanted: due,
        recorded,
        changes,
        settle,
        settles_in,
        settled,
        record,
        planned,
        health,
        boot_id,
        talos,
        is_restored: cluster.restore_hold().is_some(),
    };
    let now = ctx.clock.now();
    let (mut observed, is_starting) = assess(readings, state, &ctx.settings, now);
    observed.unchecked = unchecked;
    observed.name_servers_silent = name_servers_silent;
    if let (Ok(client), NodeFact::Present { name, .. }) = (kubernetes, node) {
        observed.node = Some((client, name));
    }
    if let (Some(cause), snapshot) = (&observed.halt, &mut observed.snapshot) {
        // Unlike `blocked`, a gate first records the earlier change as applied.
        let would_send = snapshot.plan.as_ref().is_ok_and(|plan| plan.text.is_some());
        snapshot.gate = would_send.then(|| cause.to_string());
        snapshot.blocked = (!would_send).then(|| cause.to_string());
    }
    let is_starting = is_starting && observed.halt.is_none();
    let (machine, snapshot) = (&observed.machine, &mut observed.snapshot);
    if is_starting
        && reads_directly
        && !are_current(ctx, machine, &patches, manages_kubernetes).await?
    {
        snapshot.blocked = Some(STALE_PATCHES.to_owned());
    }
    let start = Start {
        key,
        cluster: &cluster,
        all: &others,
        reads_directly: run.reads_directly(),
        holds_lock: run.lock.is_held(),
    };
    let is_sending_restart = before.is_some_and(Observed::begins_disruption);
    Box::pin(start.admit(ctx, &mut observed, is_starting, is_sending_restart)).await?;
    let (machine, snapshot) = (&observed.machine, &mut observed.snapshot);
    snapshot.intent = run.observe_intent(ctx, machine, now).await?;
    if let Some((intent, _)) = &mut snapshot.intent {
        intent.note_boot(boot_id);
    }
    snapshot.lock_held = run.lock.is_held();
    Ok(observed)
}

/// Why no change may start on the machine. After a migration, a reboot that is not held still gets
/// the changes that it waits for, or else the machine could boot with a value that has failed.
fn halt(ctx: &Context, cluster: &TalosCluster, machine: &TalosMachine) -> Option<Hold> {
    if cluster.is_observed() {
        return Some(Hold::Observed(ichor_rules::mode::cause(cluster)));
    }
    let name = machine.name_any();
    let hold = mode::check_migration(cluster, HeldWorkKind::Configuration, &name).err()?;
    let operations = ctx.operations_around(machine);
    let unfinished = operations.iter().filter(|o| !o.phase().is_over());
    let mut entries = unfinished.filter_map(|operation| operation.entry(&name));
    let is_awaited = entries.any(|entry| entry.reason == ichor_api::reason::Reason::Staging);
    (!is_awaited).then_some(hold)
}

/// Whether the machine's boot is stuck or belongs to a running operation, so that patches may repair it.
fn may_unblock_boot(ctx: &Context, machine: &TalosMachine) -> bool {
    let wait = machine.status.as_ref().and_then(|s| s.boot_wait.as_ref());
    let operations = ctx.operations_around(machine);
    let is_resumed = operations
        .iter()
        .filter(|o| o.phase() == OperationPhase::Running)
        .flat_map(|o| o.entries())
        .any(|entry| entry.name == machine.name_any() && entry.boot_id.is_some());
    // Services also wait for a moment in an ordinary boot, which must not let a change pass its gates.
    let is_stuck = machine.condition(READY).is_some_and(|ready| {
        elapsed(&ready.last_transition_time) >= ctx.settings.configuration_watch
    });
    wait.is_some() && (is_stuck || is_resumed)
}

/// `machine` and `others`, sorted by name.
fn sorted<'m>(machine: &'m TalosMachine, others: &'m [Arc<TalosMachine>]) -> Vec<&'m TalosMachine> {
    let mut all: Vec<_> = others.iter().map(Arc::as_ref).chain([machine]).collect();
    all.sort_by_key(|&machine| &machine.metadata.name);
    all
}

/// Whether a pass may begin a change, which depends on the current state of the other machines.
fn may_begin(machine: &TalosMachine, due: &Wanted, is_settled: bool) -> bool {
    machine.waits_for_boot()
        || machine.awaits_trial()
        || machine.boot_failure().is_some()
        || (is_settled
            && !ichor_machine_config::changes(due, &without_waived_conflicts(machine, due))
                .is_empty())
}
