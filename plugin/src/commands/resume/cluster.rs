//! `kubectl ichor resume tcl/NAME`: releases the work that is held after an etcd restore or an
//! upgrade of Ichor, or resumes automatic rollouts that were paused or canceled.

use ichor_api::TalosCluster;
use ichor_api::reason::Reason;
use ichor_api::restore::{HeldWork, HeldWorkKind};
use ichor_diagnosis::findings;
use ichor_diagnosis::holds::{Hold, HoldKind, Holder, release};
use ichor_text::printable;
use ichor_text::shell::Command;

use crate::actions::audit;
use crate::actions::pause::{Route, route, set_paused};
use crate::client::consent::Consent;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;

/// Releasing a hold does not also resume rollouts that a user has stopped.
pub async fn run(session: &Session, cluster: &TalosCluster, io: &mut Io<'_>) -> Result<u8, Error> {
    let name = name_of(&cluster.metadata);
    let (of_work, of_rollouts): (Vec<_>, Vec<_>) = (Holder::Cluster(cluster).holds().into_iter())
        .partition(|hold| matches!(hold.kind, HoldKind::Restore | HoldKind::Migration));
    let is_stopped = cluster.rollout().paused || !of_rollouts.is_empty();
    if !of_work.is_empty() {
        Box::pin(release_work(session, cluster, &of_work, io)).await?;
        let line = format!("TalosCluster {name} resumed.");
        audit::done(session, "resume", cluster, &line, io).await?;
        if is_stopped {
            io.note("Automatic rollouts remain paused or canceled. To resume them too, run this command again after the agent has cleared the hold.");
        }
        return Ok(exit::DONE);
    }
    // Releasing a hold alone changes nothing that Git defines.
    let overridden = session.overridden && (cluster.rollout().paused || !is_stopped);
    let route = route(session, cluster, false, overridden).await?;
    if !is_stopped && route == Route::Direct {
        return Err(Error::failed(format!(
            "TalosCluster {name} is not paused and has no held work to resume"
        ))
        .hint("To see what is blocked:", Command::new("kubectl ichor why")));
    }
    for hold in &of_rollouts {
        let (subject, effect) = match hold.kind {
            HoldKind::Reboots => ("reboots", "starts it again"),
            _ => ("upgrades", "upgrades every machine to the target versions"),
        };
        let cause = printable(&hold.cause);
        io.note(&format!(
            "Automatic {subject} are held, because {cause}. Resuming {effect}."
        ));
    }
    if !of_rollouts.is_empty() {
        if session.asks(io) {
            for warning in findings::obstacles(cluster, session.clock()) {
                io.note(&warning);
            }
        }
        session.obtain(Consent::Optional("Continue?"), io)?;
        resources::patch(session, cluster, release(&of_rollouts)).await?;
    }
    set_paused(session, cluster, false, route, io).await
}

/// Lists the work that `holds` stop, asks for confirmation, and releases the holds.
async fn release_work(
    session: &Session,
    cluster: &TalosCluster,
    holds: &[Hold],
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let name = name_of(&cluster.metadata);
    let restore = cluster.restore_detection().filter(|r| r.hold.is_some());
    // The hold after a restore lists all pending work.
    let held = restore
        .map(|record| &record.held)
        .or(cluster.migration_hold().map(|hold| &hold.held));
    let mut lines = Vec::from_iter(restore.map(|_| risk(cluster).to_owned()));
    lines.extend(held_lines(
        cluster,
        held.map_or(&[], Vec::as_slice),
        &session.here(),
    ));
    io.note(&lines.join("\n"));
    let typed = Consent::Typed {
        warning: "The held work will start.",
        word: name,
    };
    session.obtain(
        restore.map_or(Consent::Optional("Continue?"), |_| typed),
        io,
    )?;
    let current = resources::patch(session, cluster, release(holds)).await?;
    if current.restore_hold().is_some() && current.restore_hold() != cluster.restore_hold() {
        return Err(Error::failed(format!(
            "TalosCluster {name} was not resumed: the cause of the hold has changed"
        ))
        .note("Run the command again to review the new hold."));
    }
    Ok(())
}

fn risk(cluster: &TalosCluster) -> &'static str {
    match cluster.restore_reason() {
        Reason::Restored => {
            "etcd was restored from a snapshot. Requests that were canceled or completed since then are pending again.\nIchor has no record of settings that it applied since then, so deleting their patches will not revert them."
        }
        _ => {
            "The control planes had an outage, and Ichor saw no etcd restore. If somebody has restored etcd, requests that were canceled or completed are pending again."
        }
    }
}

fn held_lines(cluster: &TalosCluster, held: &[HeldWork], here: &str) -> Vec<String> {
    let heading = if held.is_empty() {
        "No work is pending."
    } else {
        "Resuming starts this work:"
    };
    let mut lines = vec![heading.to_owned()];
    for work in held {
        let (purpose, words) = match work.kind {
            HeldWorkKind::Removal | HeldWorkKind::Operation => ("cancel", "cancel"),
            HeldWorkKind::Upgrade => ("review", "plan upgrade"),
            HeldWorkKind::Join | HeldWorkKind::Unknown => ("review", "status"),
            HeldWorkKind::Configuration => ("review", "config diff"),
        };
        let command = ichor(words, &work.name);
        lines.push(format!("  {}", printable(&work.to_string())));
        lines.push(
            if cluster.is_torn_down() && work.kind == HeldWorkKind::Removal {
                "    This removal cannot be canceled, because the TalosCluster is being deleted."
                    .to_owned()
            } else {
                format!("    To {purpose} it first: {command}{here}")
            },
        );
    }
    lines
}
