//! Coordinates configuration with reboots: what a reboot waits for, and the reboots that the agent
//! requests.

use ichor_api::cluster::Reboots as Policy;
use ichor_api::conditions::ConfigurationReason as Reason;
use ichor_api::machine::ConfigurationEntry;
use ichor_api::operation::{
    NodeAction, NodeOperation, OperationAdmission, OperationPhase, RebootOperation,
    TalosOperationSpec,
};
use ichor_api::restore::HeldWorkKind;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_fleet::queue::reported_reason;
use ichor_fleet::requests::{
    AUTOMATIC, allows_downtime, applies_configuration, is_for_configuration,
};
use ichor_machine_config::boot::{self, Hold, Reboots};
use ichor_machine_config::on_record;
use ichor_rollout::stored::name_of;
use ichor_rollout::{Change, Kind};
use kube::ResourceExt as _;
use kube::api::{Api, PostParams};
use sha2::{Digest as _, Sha256};

use super::supersede::{self, awaits_undo, is_unreachable};
use super::{cancel, targets};
use crate::engine::rollout::{BootOutcome, Subject};
use crate::error::PassError;
use crate::procedures::configure::{lacks, reverted, titles};
use crate::runtime::context::Context;
use crate::runtime::key::lock_of;
use crate::runtime::time::{elapsed, stamp};
use crate::runtime::timers::Timers;
use crate::status::activity::operations;
use crate::status::write;

/// The name prefix of reboots that revert a change.
const REVERT: &str = "revert-";

/// Whether `machine` has boot-time changes while a reboot waits for some to be staged.
pub fn awaits_staging(ctx: &Context, machine: &TalosMachine) -> bool {
    let is_staging = |operation: &TalosOperation| {
        let mut entries = operation.entries().iter();
        let staging = ichor_api::reason::Reason::Staging;
        !operation.phase().is_over() && entries.any(|entry| entry.reason == staging)
    };
    machine.waits_for_boot() && ctx.operations_around(machine).iter().any(|o| is_staging(o))
}

/// What the reboot of a machine waits for so that the boot applies its pending changes. The caller
/// must not hold the lock meanwhile. The wait is bounded, because the reboot may be the very thing
/// that unblocks the configuration, unless the machine would boot with a value that has failed.
pub(super) fn await_staging(
    ctx: &Context,
    timer: &mut Timers<()>,
    subject: Subject<'_>,
    machines: &[TalosMachine],
    boot: Option<&str>,
) -> Option<String> {
    let (operation, machine) = (subject.operation, subject.machine?);
    let all: Vec<&TalosMachine> = machines.iter().collect();
    let would_fail = match ctx.patches() {
        Some(patches) => boot::has_staged_failure(&patches, machine, &all),
        None => machine.waits_for_boot() && all.iter().any(|m| m.boot_failure().is_some()),
    };
    if would_fail {
        ctx.wake(machine);
        return Some(
            "waiting until a configuration change that has failed is no longer staged".to_owned(),
        );
    }
    let mut reboots = Reboots::of([operation], false);
    reboots.now = Some(stamp());
    reboots.upgrade_due = operation.upgrade_request().is_some()
        || (subject.cluster.is_some_and(TalosCluster::upgrade_is_due) && !awaits_undo(machine));
    let has_downtime = subject.operation.is_automatic()
        && allows_downtime(subject.operation, subject.cluster)
        && machine.is_control_plane();
    reboots
        .overridden
        .extend(has_downtime.then(|| machine.name_any()));
    let in_flight =
        super::progress::names(operation.entries(), |m| m.phase == OperationPhase::Running);
    // A machine that restarted for another cause may have applied its staged changes already.
    let staged_in = on_record(machine).iter().flat_map(|entry| &entry.boot_id);
    let mut staged_in = staged_in.chain(machine.awaiting_boot().map(|applied| &applied.boot_id));
    let has_booted = boot.is_some_and(|boot| staged_in.any(|staged_in| staged_in != boot));
    let mut pending = if has_booted && applies_configuration(operation) {
        let message = "checking the configuration that the machine has booted with";
        Some((machine, message.to_owned()))
    } else {
        awaited(&reboots, machine, &all)
    };
    if pending.is_none() && in_flight.is_empty() && boot::is_ready(machine) {
        pending = companions(subject, &reboots, &all)
            .into_iter()
            .find_map(|other| {
                let (other, _) = awaited(&reboots, other, &all)?;
                let name = other.name_any();
                let message =
                    format!("staging the configuration of {name}, which reboots at the same time");
                Some((other, message))
            });
    }
    // Nothing can be staged while another operation, or another machine of this one, holds the lock.
    let holder = ctx.locks.live(&lock_of(machine));
    let is_locked_out = holder.is_some_and(|holder| Some(holder.uid) != operation.uid())
        || (!in_flight.is_empty() && !in_flight.contains(&machine.name_any()));
    // Automatic downtime without the change would repeat forever, so that wait has no limit.
    let is_bounded = pending.is_some() && !is_locked_out && !has_downtime;
    let waited = timer.note(&(), is_bounded, ctx.clock.now());
    let (awaited, message) =
        pending.filter(|_| waited.unwrap_or_default() < ctx.settings.configuration_boot)?;
    ctx.wake(awaited);
    Some(message)
}

/// The workers that will share the window with this one. They cannot be staged once it holds the lock.
fn companions<'m>(
    subject: Subject<'_>,
    reboots: &Reboots,
    all: &[&'m TalosMachine],
) -> Vec<&'m TalosMachine> {
    let workers = all.iter().filter(|m| !m.is_control_plane()).count();
    let limit = subject.cluster.map_or(1, |c| c.max_unavailable(workers));
    let queue = reboots.queue.iter();
    let next = queue.skip_while(|name| *name != subject.name).take(limit);
    next.filter_map(|name| all.iter().copied().find(|m| name_of(m) == name))
        .take_while(|m| !m.is_control_plane())
        .filter(|m| {
            let mut groups = m.pending_boot_changes().chunk_by(|a, b| a.map == b.map);
            groups.all(|group| boot::hold(group, m, all, reboots).is_none())
        })
        .collect()
}

fn awaited<'m>(
    reboots: &Reboots,
    machine: &'m TalosMachine,
    all: &[&'m TalosMachine],
) -> Option<(&'m TalosMachine, String)> {
    if !boot::is_ready(machine) || boot::is_reverting(machine) {
        return None;
    }
    let is_unsaved = |entry: &ConfigurationEntry| entry.is_open() && entry.boot_id.is_some();
    if on_record(machine).iter().any(is_unsaved) {
        let message = "checking that Talos has saved the new configuration before the reboot";
        return Some((machine, message.to_owned()));
    }
    let mut groups = machine
        .pending_boot_changes()
        .chunk_by(|a, b| a.map == b.map);
    groups.find_map(|group| match boot::hold(group, machine, all, reboots) {
        None => Some((machine, format!("staging {} before the reboot", titles(group)))),
        Some(Hold::Canary(name)) => {
            let canary = *all.iter().find(|other| other.name_any() == name)?;
            let is_checked = on_record(canary).iter().any(boot::is_verifying)
                || (boot::is_ready(canary) && boot::is_recovering_from(group, canary));
            let message = if is_checked {
                format!("waiting for {name} to pass its health check with the new configuration")
            } else if reboots.queue.contains(&name) && boot::is_ready(canary) {
                format!("moving the staged configuration change from {name} to this machine, which reboots first")
            } else {
                return None;
            };
            Some((canary, message))
        }
        Some(_) => None,
    })
}

/// The outcome for `machine`, which was told to end the boot `left`.
pub(crate) fn after_reboot(machine: &TalosMachine, left: &str) -> BootOutcome {
    let is_unverified =
        |own: &ConfigurationEntry| boot::is_verifying(own) || own.boot_id.as_deref() == Some(left);
    if machine
        .boot_failure()
        .is_some_and(|failure| !failure.reverted && failure.boot_id != left)
    {
        BootOutcome::Failed(reverted(machine).unwrap_or_default())
    } else if on_record(machine).iter().any(is_unverified) {
        BootOutcome::Verifying(
            "checking that the machine stays healthy with its new configuration".to_owned(),
        )
    } else {
        BootOutcome::Settled
    }
}

/// Requests the one reboot that activates a staged revert.
pub(crate) async fn request_revert(
    ctx: &Context,
    machine: &TalosMachine,
    boot_id: &str,
) -> Result<(), PassError> {
    let mut operation = generated(REVERT, &machine.spec.cluster_ref.name);
    let reboot = NodeOperation::new(&machine.name_any(), NodeAction::Reboot, None);
    operation.spec.node = Some(reboot);
    // The name depends on the failed boot, so a crash or a lost response creates no second reboot.
    let digest = Sha256::digest(format!("{}/{boot_id}", machine.name_any()));
    let name = format!("{REVERT}{digest:.8x}");
    operation.metadata.name = Some(name.clone());
    let api: Api<TalosOperation> =
        Api::namespaced(ctx.client.clone(), &machine.namespace().unwrap_or_default());
    let stored = match api.create(&PostParams::default(), &operation).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => api.get(&name).await?,
        created => created?,
    };
    // The annotation `automatic` would make the revert wait for a maintenance window.
    write(&ctx.client, &stored, |status| {
        let admission = || OperationAdmission::by(names::AUTOMATIC_USER);
        // Somebody else can create an operation with this name.
        if stored.upgrade_request().is_none() && stored.spec.node == operation.spec.node {
            status.admission.get_or_insert_with(admission);
        }
    })
    .await?;
    write(&ctx.client, machine, |status| {
        if let Some(failure) = &mut status.boot_failure {
            failure.operation = Some(name);
        }
    })
    .await?;
    Ok(())
}

/// Under `reboots: Automatic`, requests a rolling reboot of the machines that need one. A failed
/// automatic reboot blocks further ones until it is deleted or superseded.
pub async fn reboot_pending(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Result<(), PassError> {
    Box::pin(supersede::mark(ctx, cluster, machines)).await?;
    // Upgrades and other reboots wait for the losses that an undo ends.
    let has_undo = machines.iter().any(awaits_undo);
    let policy = cluster.spec.configuration.as_ref().map(|c| c.reboots);
    let is_allowed = !cancel::is_held(ctx, cluster, machines).await?
        && policy == Some(Policy::Automatic)
        && !cluster.is_observed()
        && (has_undo || !cluster.upgrade_is_due())
        && cluster.restore_hold().is_none()
        && !machines
            .iter()
            .any(|m| boot::is_reverting(m) || m.pending_installation().is_some());
    let Some(patches) = ctx.patches().filter(|_| is_allowed) else {
        return Ok(());
    };
    let all: Vec<&TalosMachine> = machines.iter().collect();
    let mut waiting = all.clone();
    // A machine that is about to receive more would need a second reboot.
    waiting.retain(|m| {
        m.waits_for_boot()
            && !cluster.holds_after_migration(HeldWorkKind::Configuration, &m.name_any())
            && !is_unreachable(m)
            && !m.is_being_deleted()
            && (awaits_undo(m) || (!has_undo && !lacks(m, &patches, &all)))
            && reported_reason(m) != Some(Reason::Sending)
    });
    let is_staged = |m: &TalosMachine| {
        on_record(m)
            .iter()
            .any(|own| own.boot_id.is_some() && !own.is_open())
    };
    let roles: Vec<_> = waiting
        .iter()
        .filter(|m| is_staged(m))
        .map(|m| m.spec.role)
        .collect();
    // Only its reboot stages the changes of a sole control plane.
    let may_go_down = |m: &TalosMachine| {
        cluster.rollout().allow_downtime
            && boot::is_ready(m)
            && boot::hold(m.pending_boot_changes(), m, &all, &Reboots::default())
                == Some(Hold::SoleControlPlane)
    };
    // Without a canary ahead of it, a machine would reboot again and again without the change.
    waiting.retain(|m| {
        let may_reboot = cluster.rollout().allow_downtime || !boot::is_sole_control_plane(m, &all);
        // A reboot would only pass on to pods the settings with which Talos itself cannot pull.
        let has_pulled = m
            .recovery()
            .is_none_or(|record| record.registries.is_empty());
        is_staged(m)
            || (m.awaiting_boot().is_some() && may_reboot && (has_pulled || awaits_undo(m)))
            || ((roles.contains(&m.spec.role) || may_go_down(m))
                && reported_reason(m) == Some(Reason::RebootPending))
    });
    if waiting.is_empty() {
        return Ok(());
    }
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let blocks = |o: &TalosOperation| {
        let finished = o.status.as_ref().and_then(|s| s.finished_at.as_ref());
        // `machines` may have been read before the operation finished.
        let is_recent = finished.is_some_and(|at| elapsed(at) < ctx.settings.observe_worker * 2);
        let single = o.spec.node.as_ref().map(|node| &node.machine_ref.name);
        let overlaps = single.is_some_and(|single| waiting.iter().any(|m| name_of(m) == single));
        (o.spec.reboot.is_some() || overlaps)
            && (!o.phase().is_over()
                || is_recent
                || (is_for_configuration(o)
                    && o.phase() == OperationPhase::Failed
                    && !supersede::is_marked(o)))
    };
    if operations(ctx, &namespace, &name).await?.iter().any(blocks) {
        return Ok(());
    }
    let pods = Box::pin(targets::primaries(ctx, cluster)).await;
    Change::new(Kind::PendingReboot, true).sort(&mut waiting, None, &pods);
    // An operation that was canceled since `cluster` was read stored its hold before it disappeared.
    let latest: Option<TalosCluster> = ctx.reader.get(&namespace, &name).await?;
    if latest.is_none_or(|latest| ichor_diagnosis::objects::hold(&latest).is_some()) {
        return Ok(());
    }
    let target = ichor_upgrade::named(waiting.iter().map(|m| m.name_any()));
    let mut operation = generated(AUTOMATIC, &name);
    operation.spec.reboot = Some(RebootOperation { target, mode: None });
    operation
        .annotations_mut()
        .insert(names::AUTOMATIC.to_owned(), "configuration".to_owned());
    // Even an immediate deletion has to leave a hold.
    operation
        .finalizers_mut()
        .push(names::OPERATION_FINALIZER.to_owned());
    let api: Api<TalosOperation> = Api::namespaced(ctx.client.clone(), &namespace);
    api.create(&PostParams::default(), &operation).await?;
    Ok(())
}

/// An empty operation. `generateName` marks it for deletion some days after it ends.
fn generated(prefix: &str, cluster: &str) -> TalosOperation {
    let mut operation = TalosOperation::new("", TalosOperationSpec::default());
    cluster.clone_into(&mut operation.spec.cluster_ref.name);
    operation.metadata.name = None;
    operation.metadata.generate_name = Some(prefix.to_owned());
    operation
}
