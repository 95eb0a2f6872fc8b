//! Executes one step of an installation.

use ichor_api::common::one_line;
use ichor_api::installation::InstallationState;
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase::{Paused, Pending, Running};
use ichor_api::{TalosMachine, TalosMachineStatus};
use ichor_talos::lifecycle::InstallerExit;
use ichor_text::printable;
use kube::{Api, ResourceExt as _};

use super::decide::{Evidence, InstallStep};
use super::prepare::{installer_pull, pull_installer};
use super::send::{Install, PinImages};
use crate::engine::Outcome;
use crate::engine::intent::intent_key;
use crate::engine::rollout::Progress;
use crate::engine::send::send;
use crate::engine::steps::{Run, WhileWaiting};
use crate::error::PassError;
use crate::procedures::reboot::State;
use crate::procedures::reboot::drain::undo_cordon;
use crate::procedures::reboot::execute::{block, not_sent};
use crate::procedures::reboot::observe::Observed;
use crate::procedures::reboot::report::{record, report, warn};
use crate::runtime::context::Context;
use crate::runtime::failpoint;
use crate::status::overwrite::{self, Overwritten};
use crate::status::write;
use ichor_api::reason::Reason;

/// Exit codes of the installer.
const INVALID_INPUT: i32 = 2;
const BAD_ENVIRONMENT: i32 = 4;

/// Stores what the machine has booted, so that the planner never sees a finished operation with the old version.
pub async fn store_boot(ctx: &Context, observed: &mut Observed) -> kube::Result<()> {
    if let (Some(system), Some(machine)) = (observed.install.booted.take(), &mut observed.machine) {
        *machine = write(&ctx.client, &*machine, |status| system.store(status)).await?;
    }
    Ok(())
}

pub async fn execute(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &mut Observed,
    step: InstallStep,
) -> Result<Outcome, PassError> {
    if matches!(step, InstallStep::Await | InstallStep::Settle(_))
        && let Some((intent, exit)) = run.state.installer_exit.clone()
        && Some(intent) == key(observed)
    {
        return store_exit(ctx, run, observed, &exit).await;
    }
    let installing = Reason::Installing;
    match step {
        InstallStep::Block(refusal) => block(ctx, run, observed, Pending, &refusal).await,
        InstallStep::Pause(failure) => Box::pin(pause(ctx, run, observed, &failure)).await,
        InstallStep::AcceptReturn => {
            mark_reported(ctx, observed).await?;
            Ok(Outcome::Again)
        }
        InstallStep::Requeue => {
            let last = observed.installation();
            let message = if last.is_some_and(|last| last.state == InstallationState::FellBack) {
                "the machine has booted its previous image"
            } else {
                "the machine has booted the image of the undone upgrade, and returns next"
            };
            let mut progress =
                Progress::new(&observed.snapshot.machine, Pending, installing, message);
            progress.requeues = true;
            run.state.drained = false;
            run.state.drain.restart();
            run.block(ctx, record(ctx, observed, progress)).await?;
            Ok(Outcome::Again)
        }
        InstallStep::Pull => Ok(pull(ctx, run, observed).await?.unwrap_or(Outcome::Again)),
        InstallStep::Pin | InstallStep::Install if observed.orders.call_waits.is_some() => {
            Ok(Outcome::After(ctx.settings.retry / 6))
        }
        InstallStep::Pin => Box::pin(pin(ctx, run, observed)).await,
        InstallStep::Install => {
            let image = &observed.install.planned.image;
            // Talos may have deleted the image during the drain.
            installer_pull(&*observed.rollout, observed.subject(), image)
                .await
                .forget();
            if let Some(outcome) = pull(ctx, run, observed).await? {
                return Ok(outcome);
            }
            let machine = observed.machine.as_ref();
            let difference =
                machine.and_then(|m| ichor_upgrade::Installer::parse(image).difference(m));
            let difference = difference.map(|parts| format!(", which has {parts}"));
            let message = format!("installing {image}{}", difference.unwrap_or_default());
            observed.operation = report(ctx, observed, Running, installing, &message).await?;
            let sent = Box::pin(send(ctx, run, &Install, observed)).await?;
            // The installer takes minutes, in which pods that tolerate the cordon may arrive.
            run.state.drained = false;
            run.state.drain.restart();
            match sent {
                Ok((now, Some(exit))) => {
                    run.state.installer_exit = key(&now).map(|key| (key, exit.clone()));
                    store_exit(ctx, run, &now, &exit).await?;
                    failpoint::hit("install-after-record");
                    Ok(Outcome::Again)
                }
                Ok((_, None)) => Ok(Outcome::Again),
                Err(unsent) => not_sent(ctx, run, observed, unsent).await,
            }
        }
        InstallStep::Await => {
            let message = "the request got no response; waiting for its result to appear on the machine, which can take several minutes";
            let intent = observed.snapshot.intent.as_ref();
            let status = if intent.is_some_and(|(intent, _)| intent.sender_may_live) {
                let message = "the request got no response, and the agent pod that sent it may still start the installer. The upgrade continues when that pod has restarted or is gone";
                report(ctx, observed, Running, Reason::OutcomeUnknown, message)
            } else {
                report(ctx, observed, Running, installing, message)
            };
            run.wait(ctx, status, WhileWaiting::Keep { completes: true })
                .await?;
            // Talos logs every request, so the wait itself would push an old cursor out of the log.
            if let (Some(cursor), Some(machine)) = (&observed.install.searched, &observed.machine) {
                Box::pin(write(&ctx.client, machine, |status| {
                    if let Some(record) = &mut status.installation {
                        record.log_cursor.clone_from(cursor);
                    }
                }))
                .await?;
            }
            Ok(Outcome::After(ctx.settings.retry / 2))
        }
        InstallStep::Settle(evidence) => {
            settle(ctx, run, observed, |status| conclude(status, evidence, "")).await
        }
    }
}

fn key(observed: &Observed) -> Option<String> {
    observed.machine.as_ref()?.intent().map(intent_key)
}

async fn store_exit(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &Observed,
    exit: &InstallerExit,
) -> Result<Outcome, PassError> {
    Box::pin(settle(ctx, run, observed, |status| {
        conclude(status, Evidence::Exited(exit.code), &exit.output);
    }))
    .await
}

/// Returns `None` once the machine has the image.
async fn pull(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &Observed,
) -> Result<Option<Outcome>, PassError> {
    let talos = observed.talos.as_ref().ok_or(PassError::Gone)?;
    let (rollout, image) = (&*observed.rollout, &observed.install.planned.image);
    let Err(cause) = pull_installer(ctx, rollout, observed.subject(), talos, image).await else {
        return Ok(None);
    };
    if cause.reason != Reason::PullingInstaller {
        return block(ctx, run, observed, Pending, &cause).await.map(Some);
    }
    if observed.snapshot.started {
        report(ctx, observed, Running, cause.reason, &cause.message).await?;
    } else {
        block(ctx, run, observed, Pending, &cause).await?;
    }
    Ok(Some(Outcome::After(ctx.settings.wipe_poll)))
}

async fn pin(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &Observed,
) -> Result<Outcome, PassError> {
    let (now, theirs) = match Box::pin(send(ctx, run, &PinImages, observed)).await? {
        Ok((now, Some(theirs))) => (now, theirs),
        Ok((_, None)) => return Ok(Outcome::Again),
        Err(unsent) => return not_sent(ctx, run, observed, unsent).await,
    };
    if let (Some(theirs), Some(machine), Some((_, ours))) =
        (theirs, &now.machine, &now.install.pins)
    {
        tracing::warn!(
            machine = machine.metadata.name,
            "overwrote a concurrent configuration change"
        );
        run.state.overwritten = Some(Overwritten::new(machine, ours, theirs));
    }
    settle(ctx, run, &now, |_| {}).await
}

/// Reads the machine again, because its status usually changes while an installer runs.
async fn latest(ctx: &Context, observed: &Observed) -> kube::Result<TalosMachine> {
    let namespace = observed.operation.namespace().unwrap_or_default();
    Api::namespaced(ctx.client.clone(), &namespace)
        .get(&observed.snapshot.machine)
        .await
}

async fn settle(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &Observed,
    change: impl FnOnce(&mut TalosMachineStatus),
) -> Result<Outcome, PassError> {
    let machine = latest(ctx, observed).await?;
    if machine.intent() != observed.machine.as_ref().and_then(TalosMachine::intent) {
        return Ok(Outcome::Again);
    }
    let overwritten = overwrite::to_store(ctx, run.state.overwritten.as_ref()).await?;
    let settled = run.settle(ctx, &machine, |status| {
        status.overwritten_configuration = overwritten.or(status.overwritten_configuration.take());
        change(status);
    });
    let outcome = settled.await?;
    run.state.overwritten = None;
    Ok(outcome)
}

fn conclude(status: &mut TalosMachineStatus, evidence: Evidence, output: &str) {
    let Some(record) = status
        .installation
        .as_mut()
        .filter(|record| record.state == InstallationState::Installing)
    else {
        return;
    };
    (record.state, record.message) = match evidence {
        Evidence::Exited(0) => (InstallationState::Installed, String::new()),
        Evidence::Exited(code) => {
            let output = if output.is_empty() {
                String::new()
            } else {
                format!(" ({})", printable(&one_line(output, 512)))
            };
            // The installer validates its input and its environment before it writes anything.
            let state = if matches!(code, INVALID_INPUT | BAD_ENVIRONMENT) {
                InstallationState::Failed
            } else {
                InstallationState::Unconfirmed
            };
            (
                state,
                format!("the installer exited with code {code}{output}"),
            )
        }
        Evidence::NotStarted => (
            InstallationState::Failed,
            "the request did not reach the machine".to_owned(),
        ),
        Evidence::Visible | Evidence::Inconclusive => {
            (InstallationState::Unconfirmed, String::new())
        }
    };
    // A request that never arrived is repeated without a pause.
    record.reported = evidence == Evidence::NotStarted;
}

/// Lets the next operation continue despite the failure of the observed installation.
async fn mark_reported(ctx: &Context, observed: &Observed) -> kube::Result<()> {
    let seen = observed.installation();
    write(&ctx.client, &latest(ctx, observed).await?, |status| {
        if let Some(record) = &mut status.installation
            && Some(&*record) == seen
        {
            record.reported = true;
        }
    })
    .await?;
    Ok(())
}

/// Marks the failure as reported only after the pause is stored, so a crash can repeat the pause but not skip it.
async fn pause(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &Observed,
    failure: &Obstacle,
) -> Result<Outcome, PassError> {
    if !observed.is_paused_for(failure.reason) {
        block(ctx, run, observed, Paused, failure).await?;
    }
    undo_cordon(observed).await?;
    mark_reported(ctx, observed).await?;
    warn(ctx, observed, failure.reason, &failure.message).await;
    Ok(Outcome::After(ctx.settings.retry))
}
