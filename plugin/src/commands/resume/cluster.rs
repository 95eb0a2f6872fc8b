//! `kubectl ichor resume tcl/NAME`: releases the work that is held after an etcd restore or an
//! upgrade of Ichor, or resumes automatic rollouts that were paused or canceled.

use std::collections::BTreeMap;

use ichor_api::conditions::{RESTORED, RestoredReason};
use ichor_api::restore::{HeldWork, HeldWorkKind};
use ichor_api::{TalosCluster, names};
use ichor_diagnosis::{findings, objects};
use ichor_text::printable;
use ichor_text::shell::Command;
use serde_json::json;

use super::ResumeArgs;
use crate::actions::audit;
use crate::actions::pause::{Route, route, set_paused};
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::plan::write::Action;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;

/// Releasing a hold does not also resume rollouts that a user has stopped.
pub async fn run(
    session: &Session,
    name: &str,
    args: &ResumeArgs,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let cluster = resources::cluster(session, name).await?;
    session.tell(io);
    let hold = objects::hold(&cluster);
    let is_stopped = cluster.rollout().paused || hold.is_some() || cluster.upgrade_hold().is_some();
    if cluster.restore_hold().is_some() || cluster.migration_hold().is_some() {
        let yes = args.write.skips_prompts();
        let restored = cluster.restore_hold();
        if let Some(token) = restored {
            Box::pin(release(session, &cluster, token, yes, io)).await?;
        }
        if cluster.migration_hold().is_some() {
            // The confirmation of a restore covers all pending work.
            Box::pin(release_migrated(
                session,
                &cluster,
                yes || restored.is_some(),
                io,
            ))
            .await?;
        }
        let line = format!("TalosCluster {name} resumed.");
        audit::done(session, "resume", &cluster, &line, io).await?;
        if is_stopped {
            io.note("Automatic rollouts remain paused or canceled. To resume them too, run this command again after the agent has cleared the hold.");
        }
        return Ok(exit::DONE);
    }
    // Releasing a hold alone changes nothing that Git defines.
    let overridden = args.git.override_ && (cluster.rollout().paused || !is_stopped);
    let route = route(session, &cluster, Action::Resume, overridden).await?;
    if !is_stopped && route == Route::Direct {
        return Err(Error::failed(format!(
            "TalosCluster {name} is not paused and has no held work to resume"
        ))
        .hint("To see what is blocked:", Command::new("kubectl ichor why")));
    }
    if let Some(hold) = hold {
        io.note(&format!(
            "The automatic reboot {} was canceled. Resuming starts it again.",
            printable(&hold.operation)
        ));
    }
    if let Some(hold) = cluster.upgrade_hold() {
        io.note(&format!("Automatic upgrades are held, because {}. Resuming upgrades every machine to the target versions.", printable(&hold.message)));
    }
    let tokens = [
        hold.map(|hold| (names::RESUME_ROLLOUT, &hold.token)),
        cluster
            .upgrade_hold()
            .map(|hold| (names::RESUME_UPGRADE, &hold.token)),
    ];
    if tokens.iter().any(Option::is_some) && !args.write.skips_prompts() && io.is_interactive() {
        for warning in findings::obstacles(&cluster, session.clock()) {
            io.note(&warning);
        }
        io.require("Continue?")?;
    }
    if tokens.iter().any(Option::is_some) {
        let annotations: BTreeMap<_, _> = tokens.into_iter().flatten().collect();
        resources::patch(
            session,
            &cluster,
            json!({"metadata": {"annotations": annotations}}),
        )
        .await?;
    }
    set_paused(session, &cluster, Action::Resume, route, io).await
}

/// Lists the held work, asks for confirmation, and acknowledges this hold's token.
async fn release(
    session: &Session,
    cluster: &TalosCluster,
    token: &str,
    yes: bool,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let (name, here) = (name_of(&cluster.metadata), session.here());
    io.note(&summary(cluster, &here).join("\n"));
    if !yes {
        if !io.in_is_terminal {
            return Err(Error::usage(
                "the held work was not resumed: confirmation needs a terminal. To resume it without a prompt, add --yes",
            ));
        }
        if io.ask(&format!("Type {name} to resume: ")).as_deref() != Some(name) {
            return Err(Error::failed("not confirmed: the work remains held"));
        }
    }
    let patch = json!({"metadata": {"annotations": {names::RESUME: token}}});
    let cluster = resources::patch(session, cluster, patch).await?;
    session.tell(io);
    if cluster
        .restore_hold()
        .is_some_and(|current| current != token)
    {
        return Err(Error::failed(format!(
            "TalosCluster {name} was not resumed: the cause of the hold has changed"
        ))
        .note("Run the command again to review the new hold."));
    }
    Ok(())
}

/// Lists and releases the work that was waiting when Ichor was upgraded.
async fn release_migrated(
    session: &Session,
    cluster: &TalosCluster,
    yes: bool,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let held = cluster.migration_hold().map_or(&[][..], |hold| &hold.held);
    io.note(&held_lines(cluster, held, &session.here()).join("\n"));
    if !yes && io.is_interactive() {
        io.require("Continue?")?;
    }
    let format = cluster.format_version().to_string();
    let patch = json!({"metadata": {"annotations": {names::RESUME_MIGRATION: format}}});
    resources::patch(session, cluster, patch).await?;
    session.tell(io);
    Ok(())
}

fn summary(cluster: &TalosCluster, here: &str) -> Vec<String> {
    let condition = cluster.condition(RESTORED);
    let mut lines = match condition.and_then(|c| RestoredReason::of(c.reason)) {
        Some(RestoredReason::RaftIndexDecreased) => vec![
            "etcd was restored from a snapshot. Requests that were canceled or completed since then are pending again.".to_owned(),
            "Ichor has no record of settings that it applied since then, so deleting their patches will not revert them.".to_owned(),
        ],
        _ => vec![
            "etcd may have been restored. If so, requests that were canceled or completed are pending again.".to_owned(),
        ],
    };
    let held = cluster
        .restore_detection()
        .map_or(&[][..], |record| &record.held);
    lines.extend(held_lines(cluster, held, here));
    lines
}

fn held_lines(cluster: &TalosCluster, held: &[HeldWork], here: &str) -> Vec<String> {
    let heading = if held.is_empty() {
        "No work is pending."
    } else {
        "Resuming starts this work:"
    };
    let mut lines = vec![heading.to_owned()];
    for work in held {
        let (purpose, command) = alternative(work);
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

fn alternative(work: &HeldWork) -> (&'static str, Command) {
    let (purpose, words) = match work.kind {
        HeldWorkKind::Removal | HeldWorkKind::Operation => ("cancel", "kubectl ichor cancel"),
        HeldWorkKind::Upgrade => ("review", "kubectl ichor plan upgrade"),
        HeldWorkKind::Join | HeldWorkKind::Unknown => ("review", "kubectl ichor status"),
        HeldWorkKind::Configuration => ("review", "kubectl ichor config diff"),
    };
    (purpose, Command::new(words).arg(&work.name))
}
