//! Determines how far a machine's installation has got.
//!
//! An installer that did not start, or that rejected its input or environment (exit code 2 or 4), has written nothing, so a
//! resume runs it again. After any other failure, the next boot may run either version. Only the installer validates the
//! configuration against the new version, so a rejected configuration shows after the drain.
//!
//! A boot of another version, schematic or platform is a fallback. So is a return to the previous schematic of the same
//! version outside Ichor, even after the upgrade has completed. A fallback between two images with the same version and
//! schematic is not detected. After a failed installation, a boot of the previous version counts as proof that the boot
//! entry is unchanged.

use ichor_api::conditions::{IntentStep, NODE_READY, READY, UpgradeReason};
use ichor_api::installation::{InstallReason, Installation, InstallationState};
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::NodeOperation;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_talos::TalosClient;
use ichor_talos::lifecycle::InstallerRun;
use ichor_upgrade::obstacle;
use kube::ResourceExt as _;

use super::decide::{Evidence, InstallFact, is_install_call};
use super::messages::{failure, fell_back, pending, refusal, unreadable};
use super::prepare::{Live, installer_pull};
use super::target::last_good_image;
use crate::engine::rollout::BootOutcome;
use crate::probe::components::pinned;
use crate::probe::control_plane::is_component;
use crate::probe::installation::{System, bounded};
use crate::procedures::reboot::decide::Seen;
use crate::procedures::reboot::observe::Observed;
use crate::runtime::context::Context;
use crate::runtime::time::elapsed;

/// What the installation's steps act on.
#[derive(Default)]
pub struct Details {
    /// Set if the machine's status describes an earlier boot.
    pub booted: Option<System>,
    /// The end of a log that shows no installer yet.
    pub searched: Option<String>,
    /// The installation that is due.
    pub planned: Installation,
    /// The active configuration, and the same with its Kubernetes images pinned.
    pub pins: Option<(String, String)>,
}

/// Completes `observed`. An ordinary reboot of a machine without a pending installation reads nothing.
pub async fn observe(ctx: &Context, observed: &mut Observed) {
    let (Some(machine), Some(cluster), Some(talos), Seen::Machine(answer)) = (
        &observed.machine,
        &observed.cluster,
        &observed.talos,
        &observed.snapshot.seen,
    ) else {
        return;
    };
    let (operation, snapshot) = (&observed.operation, &observed.snapshot);
    let is_affected = operation.installs_talos()
        || own_record(observed, machine).is_some()
        || (snapshot.left_boot.is_none() && machine.pending_installation().is_some());
    if !is_affected || snapshot.left_boot.as_ref() == Some(&answer.boot_id) {
        return;
    }
    let mut details = Box::<Details>::default();
    let fact = async {
        let mut live = Live::read(talos, machine, &answer.boot_id).await?;
        if machine
            .installer_facts()
            .is_none_or(|facts| facts.boot_id != answer.boot_id)
        {
            details.booted = Some(live.system.clone());
        }
        match &snapshot.intent {
            Some((intent, true)) if is_install_call(intent.call) && !intent.never_sent => {
                return Ok(InstallFact::Sent(
                    evidence(talos, &live, intent.call, &mut details).await?,
                ));
            }
            // The final check before the call must not take the call's own record for an earlier one.
            Some((intent, true)) if intent.call == IntentStep::Install => {
                if let Some(record) = &mut live.machine.status.get_or_insert_default().installation
                {
                    (record.state, record.reported) = (InstallationState::Failed, true);
                }
            }
            _ => {}
        }
        if snapshot.left_boot.is_some() {
            match verify(observed, talos, &live.machine).await? {
                // A machine that has returned by itself has only to become healthy.
                InstallFact::Passed
                    if let Ok(None) = live.target(ctx, observed.subject(), cluster).await =>
                {
                    Ok(InstallFact::Settled)
                }
                fact => Ok(fact),
            }
        } else if operation.installs_talos() {
            before_upgrade(ctx, observed, cluster, talos, &mut live, &mut details).await
        } else {
            before_reboot(observed, talos, &live.machine).await
        }
    };
    let fact = Box::pin(fact).await;
    let (installs, snapshot) = (operation.installs_talos(), &mut observed.snapshot);
    match fact {
        Ok(InstallFact::Failed(failure)) if !installs => {
            snapshot.boot = BootOutcome::Failed(failure.message);
        }
        Ok(fact) => snapshot.install = fact,
        Err(refusal) => snapshot.install = InstallFact::Blocked(refusal),
    }
    observed.install = details;
}

fn own_record<'m>(observed: &Observed, machine: &'m TalosMachine) -> Option<&'m Installation> {
    machine
        .installation()
        .filter(|record| Some(&record.operation_uid) == observed.operation.metadata.uid.as_ref())
}

/// The installation that the operation undoes, if it is a return to a version.
fn undone<'m>(observed: &Observed, machine: &'m TalosMachine) -> Option<&'m Installation> {
    observed.operation.return_to()?;
    ichor_upgrade::rollback::upgrade_of(machine)
}

/// Whether the machine has just rebooted, and may still become healthy. Its etcd may be converting its data.
fn is_starting(ctx: &Context, observed: &Observed) -> bool {
    let snapshot = &observed.snapshot;
    let is_up = matches!(&snapshot.seen, Seen::Machine(answer) if answer.running)
        && snapshot.node_ready == Some(true)
        && snapshot.member.is_ok();
    let machine = observed.machine.as_ref();
    !is_up && !snapshot.started && machine.is_some_and(|m| has_just_changed(ctx, m))
}

fn has_just_changed(ctx: &Context, machine: &TalosMachine) -> bool {
    let age = machine.recovery().map(|record| elapsed(&record.changed_at));
    age.is_some_and(|age| age < ctx.settings.configuration_boot)
}

/// A worker that the canceled upgrade has just rebooted, and for which the return of a control plane waits.
fn rebooting_worker(ctx: &Context, observed: &Observed, cluster: &TalosCluster) -> Option<String> {
    let machine = observed.machine.as_ref()?;
    if observed.snapshot.started
        || !machine.is_control_plane()
        || observed.operation.return_to().is_none()
    {
        return None;
    }
    let is_rebooting = |m: &TalosMachine| {
        let is_up = m.pending_installation().is_none() && m.is(READY) && m.is(NODE_READY);
        !m.is_control_plane() && !is_up && undone(observed, m).is_some() && has_just_changed(ctx, m)
    };
    let all = ctx.watched_in(cluster);
    all.iter().find(|m| is_rebooting(m)).map(|m| m.name_any())
}

/// Booting a pending image is an upgrade, so it takes a user's `override` unless it is a repair.
async fn before_reboot(
    observed: &Observed,
    talos: &TalosClient,
    machine: &TalosMachine,
) -> Result<InstallFact, Obstacle> {
    if let Some(record) = machine.pending_installation() {
        check_idle(talos).await?;
        let request = observed.operation.spec.node.as_ref();
        let is_override = request.is_some_and(NodeOperation::is_override);
        if !is_override && observed.snapshot.node_ready != Some(false) {
            return Err(pending(machine, &record.image));
        }
    }
    Ok(InstallFact::Settled)
}

async fn before_upgrade(
    ctx: &Context,
    observed: &Observed,
    cluster: &TalosCluster,
    talos: &TalosClient,
    live: &mut Live,
    details: &mut Details,
) -> Result<InstallFact, Obstacle> {
    let undone = undone(observed, &live.machine);
    if undone.is_some_and(|record| !record.is_pending()) && is_starting(ctx, observed) {
        let message = "waiting for the machine to finish its boot".to_owned();
        return Err(refusal(InstallReason::Installing, message));
    }
    if let Some(other) = rebooting_worker(ctx, observed, cluster) {
        let message = format!("waiting for {other} to finish its boot");
        return Err(refusal(InstallReason::Installing, message));
    }
    let unreported = live
        .machine
        .installation()
        .filter(|record| !record.reported && undone.is_none());
    if let Some(failure) = unreported.and_then(|record| failure(&live.machine, record)) {
        return Ok(InstallFact::Failed(failure));
    }
    if let Some(record) = own_record(observed, &live.machine)
        .filter(|record| record.state == InstallationState::Booted)
    {
        return Ok(InstallFact::Booted(record.boot_id.clone()));
    }
    let Some(target) = live.target(ctx, observed.subject(), cluster).await? else {
        return Ok(InstallFact::Unnecessary);
    };
    if let Some(record) = live.machine.pending_installation() {
        // Talos removes the process from its state shortly after it has sent the exit code.
        if record.state != InstallationState::Installed {
            check_idle(talos).await?;
        }
        return Ok(InstallFact::Settled);
    }
    check_idle(talos).await?;
    details.planned.image.clone_from(&target.image);
    let resolved = installer_pull(&*observed.rollout, observed.subject(), &target.image)
        .await
        .resolved(ctx)
        .map(str::to_owned);
    let Some(resolved_image) = resolved else {
        return Ok(InstallFact::NeedsPull);
    };
    let mut log_cursor = String::new();
    // The log is too large to read again in the final check, which has only a few seconds.
    if observed.snapshot.intent.is_none() {
        let log = talos.installer_log().await.map_err(unreadable)?;
        // Somebody used talosctl, or an etcd restore has erased the record.
        if let InstallerRun::Started {
            image,
            exit_code: Some(0),
        } = log.last_run()
        {
            return Err(pending(&live.machine, &image));
        }
        log_cursor = log.cursor();
    }
    if let Some(text) = pinned(talos, &live.configuration)
        .await
        .map_err(unreadable)?
    {
        let (_, persistent) = talos.configurations().await.map_err(unreadable)?;
        if persistent.is_none() && talos.has_changed().await.map_err(unreadable)? {
            let message = "waiting for a configuration trial on the machine to end, because pinning the Kubernetes images would make it permanent";
            return Err(obstacle(UpgradeReason::ConfigurationStaged, message));
        }
        details.pins = Some((live.configuration.clone(), text));
        return Ok(InstallFact::NeedsPins);
    }
    let status = talos.machine_status().await.map_err(unreadable)?;
    details.planned = Installation {
        image: target.image,
        resolved_image,
        previous_image: last_good_image(&live.machine),
        rollback: observed.operation.spec.rollback.is_some(),
        operation_uid: observed.operation.uid().unwrap_or_default(),
        boot_id: live.system.facts.boot_id.clone(),
        log_cursor,
        unmet_conditions: bounded(status.unmet.iter().map(|(name, _)| name.as_str())),
        ..Installation::default()
    };
    Ok(InstallFact::NeedsInstall)
}

async fn check_idle(talos: &TalosClient) -> Result<(), Obstacle> {
    if talos.is_installing().await.map_err(unreadable)? {
        return Err(refusal(
            InstallReason::Installing,
            "waiting for an installer that is running on the machine".to_owned(),
        ));
    }
    Ok(())
}

async fn evidence(
    talos: &TalosClient,
    live: &Live,
    call: IntentStep,
    details: &mut Details,
) -> Result<Evidence, Obstacle> {
    if call == IntentStep::PinImages {
        let missing = pinned(talos, &live.configuration)
            .await
            .map_err(unreadable)?;
        return Ok(missing.map_or(Evidence::Visible, |_| Evidence::NotStarted));
    }
    let Some(record) = live.machine.pending_installation() else {
        return Ok(Evidence::Visible);
    };
    check_idle(talos).await?;
    let log = talos.installer_log().await.map_err(unreadable)?;
    Ok(match log.run_since(&record.log_cursor) {
        InstallerRun::Started {
            image,
            exit_code: Some(code),
        } if image == record.resolved_image => Evidence::Exited(code),
        InstallerRun::NotStarted => {
            details.searched = Some(log.cursor());
            Evidence::NotStarted
        }
        InstallerRun::Started { .. } | InstallerRun::Unknown => Evidence::Inconclusive,
    })
}

/// Checks the boot that followed the operation's reboot.
async fn verify(
    observed: &Observed,
    talos: &TalosClient,
    machine: &TalosMachine,
) -> Result<InstallFact, Obstacle> {
    let Some(record) =
        own_record(observed, machine).filter(|record| record.state == InstallationState::Booted)
    else {
        // A rollback has replaced the record, and needs the Node to stay cordoned.
        let boot_id = machine.installer_facts().map(|facts| &facts.boot_id);
        if machine
            .installation()
            .is_some_and(|record| Some(&record.boot_id) == boot_id)
        {
            return Err(refusal(
                InstallReason::Installing,
                "another operation has started an installation on the machine".to_owned(),
            ));
        }
        if let Some(record) = undone(observed, machine) {
            // Only a failed installer leaves a message.
            let is_expected =
                record.state == InstallationState::FellBack && !record.message.is_empty();
            return Ok(if is_expected && !record.reported {
                InstallFact::Returned
            } else {
                InstallFact::Passed
            });
        }
        let failure = fell_back(machine);
        let is_reported = observed.is_paused_for(failure.reason)
            && own_record(observed, machine).is_none_or(|record| record.reported);
        return Ok(if is_reported {
            InstallFact::FellBack
        } else {
            InstallFact::Failed(failure)
        });
    };
    // Until Talos is ready, it can still return to the previous version.
    let status = talos.machine_status().await.map_err(unreadable)?;
    match status
        .unmet
        .iter()
        // The reboot checks these pods itself, without waiting for Talos to refresh their status.
        .filter(|(_, cause)| !cause.split(", ").all(is_component))
        .find(|(name, _)| !record.unmet_conditions.contains(name))
    {
        Some((name, cause)) => Err(refusal(
            InstallReason::Installing,
            format!("waiting for Talos to become ready ({name}: {cause})"),
        )),
        None => Ok(InstallFact::Settled),
    }
}
