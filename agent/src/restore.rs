//! `ichor-agent restore`: recovers etcd from a workstation, using only the Talos API.
//!
//! Kubernetes is unavailable, and a restore would erase its own custom resource. A journal in a
//! state directory therefore takes the place of both the status and the cluster lock.

mod args;
mod checks;
mod copies;
mod database;
mod decide;
mod error;
mod execute;
mod journal;
mod loss;
mod members;
mod observe;
mod plan;
mod source;
mod survey;
#[cfg(test)]
mod tests;

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, Mutex};

use ichor_talos::TalosConfig;
use ichor_text::count;
use jiff::Timestamp;
use tokio::signal::unix::{SignalKind, signal};

pub use self::args::RestoreArgs;

use self::error::{Error, Refusal, Result};
use self::execute::Execution;
use self::journal::{Entry, Log, Plan, Progress, Target};
use crate::runtime::failpoint;
use crate::runtime::table::locked;
use crate::workstation;
use crate::workstation::output::{line, note};

/// Runs or resumes a restore. It blocks on files and on the terminal, so it must not be spawned.
pub async fn restore(args: RestoreArgs) -> ExitCode {
    let fail = |error: Error| {
        note(format_args!("error: {error}"));
        ExitCode::from(error.exit_code())
    };
    let (config, mut log) = match open(&args) {
        Ok(opened) => opened,
        Err(error) => return fail(error),
    };
    let handlers = [SignalKind::interrupt(), SignalKind::terminate()]
        .map(|kind| tokio::spawn(exit_on(kind, args.state.clone(), log.is_started.clone())));
    let result = Box::pin(run(&args, &config, &mut log)).await;
    handlers.iter().for_each(tokio::task::JoinHandle::abort);
    let _ = fs::remove_file(args.state.join(database::PARTIAL));
    let is_started = log.progress.is_started;
    match result {
        Ok(()) if is_started => line(unfinished(&args.state, true)),
        Ok(()) => line(format_args!(
            "{} contains unencrypted cluster data. Keep it until the cluster is healthy, has the data that you need and is backed up.",
            args.state.display()
        )),
        Err(error) => {
            let code = fail(error);
            note(unfinished(&args.state, is_started));
            return code;
        }
    }
    ExitCode::SUCCESS
}

/// Saves a verified snapshot in the state directory of another command.
pub(crate) async fn save_snapshot(
    client: &ichor_talos::TalosClient,
    state: &Path,
) -> workstation::error::Result<()> {
    let saved = source::snapshot(client, state).await.and_then(|database| {
        let name = format!("etcd-{}.snap", database.summary.revision);
        database.keep_as(&name)
    });
    let saved = saved.map_err(|cause| workstation::error::Error::Snapshot(cause.into()))?;
    line(format_args!(
        "Saved an unencrypted etcd snapshot as {}.",
        saved.path.display()
    ));
    Ok(())
}

fn heading(step: u8, title: &str) {
    line(format_args!("[{step}/7] {title}"));
}

/// The last line of a run that has not completed a restore.
fn unfinished(state: &Path, is_started: bool) -> String {
    if !is_started {
        return "No machine was changed.".to_owned();
    }
    format!(
        "The restore is incomplete. Keep {}: it can contain the only copy of the newest data, and the restore resumes from it.",
        state.display()
    )
}

/// Ends the process on a signal. The restore itself may be blocked on a file or on the terminal.
async fn exit_on(kind: SignalKind, state: PathBuf, is_started: Arc<Mutex<bool>>) {
    let Ok(mut signals) = signal(kind) else {
        return;
    };
    signals.recv().await;
    // While this is locked, the restore cannot start.
    let is_started = locked(&is_started);
    // Ctrl-C can also have closed a pipe, and a panic here would let the restore continue.
    let _ = writeln!(io::stderr(), "\n{}", unfinished(&state, *is_started));
    std::process::exit(128 + kind.as_raw_value());
}

fn open(args: &RestoreArgs) -> Result<(TalosConfig, Log)> {
    let config =
        workstation::talosconfig(args.talosconfig.as_deref()).map_err(Error::Talosconfig)?;
    workstation::state::check(&args.state, "restore").map_err(Refusal::Occupied)?;
    workstation::state::create(&args.state, "restore").map_err(Error::file(&args.state))?;
    Ok((config, Log::open(&args.state)?))
}

async fn run(args: &RestoreArgs, config: &TalosConfig, log: &mut Log) -> Result<()> {
    let mut unrescued = Vec::new();
    if log.progress.is_started {
        let offline = check_resume(args, &log.progress)?;
        let time = Timestamp::from_second(log.progress.plan.confirmed_at).unwrap_or_default();
        if args.dry_run {
            line(format_args!(
                "Dry run: the restore that was confirmed at {time} is incomplete, and would be resumed."
            ));
            return Ok(());
        }
        line(format_args!(
            "Resuming the restore that was confirmed at {time}."
        ));
        let mut plan = log.progress.plan.clone();
        plan.offline = plan
            .machines
            .extract_if(.., |m| offline.contains(&m.name))
            .map(|m| m.peer())
            .collect();
        members::check_offline(config, &plan).await?;
        offline
            .into_iter()
            .try_for_each(|name| log.record(Entry::Offline(name)))?;
        if log.progress.bootstrap.is_none() {
            let rescue = source::rescue_again(args, config, &plan.machines, &log.progress);
            unrescued = Box::pin(rescue).await?;
        }
    } else {
        let Some(plan) = plan::prepare(args, config).await? else {
            return Ok(());
        };
        log.record(Entry::Planned(plan))?;
        failpoint::hit("restore-after-plan");
    }
    let revision = Execution::new(args, config, log, unrescued)?.run().await?;
    let discarded = copies::mark_discarded(&args.state, revision);
    summarize(&log.progress.plan, discarded);
    log.record(Entry::Finished)
}

/// Checks that the command repeats the journal's. Returns the machines that are newly offline.
fn check_resume(args: &RestoreArgs, progress: &Progress) -> Result<Vec<String>, Refusal> {
    let plan = &progress.plan;
    if args.from != plan.from {
        return Err(Refusal::OtherRestore("--from"));
    }
    if args.rollback != plan.rollback {
        return Err(Refusal::OtherRestore("--rollback"));
    }
    let is_offline = |target: &&Target| args.offline.iter().any(|name| target.peer().matches(name));
    let (offline, remaining): (Vec<_>, Vec<_>) = plan.machines.iter().partition(is_offline);
    let mut known = plan.offline.clone();
    known.extend(plan.machines.iter().map(Target::peer));
    let is_known = |name: &String| known.iter().any(|peer| peer.matches(name));
    let nodes: Vec<_> = args.nodes.iter().map(ToString::to_string).collect();
    let is_listed = |target: &&Target| nodes.contains(&target.address);
    if !nodes.iter().all(is_known) || !remaining.iter().all(is_listed) {
        return Err(Refusal::OtherRestore("--nodes"));
    }
    if let Some(name) = args.offline.iter().find(|name| !is_known(name)) {
        return Err(Refusal::UnknownOffline(name.clone()));
    }
    if remaining.is_empty() || (progress.bootstrap.is_some() && is_offline(&&plan.machines[0])) {
        return Err(Refusal::Outdated(
            "the machine that receives the snapshot is offline",
        ));
    }
    Ok(offline.iter().map(|target| target.name.clone()).collect())
}

fn summarize(plan: &Plan, discarded: Option<PathBuf>) {
    line(format_args!(
        "etcd is restored on {}. Kubernetes can take a few minutes to start.",
        count(plan.machines.len(), "control plane")
    ));
    if let Some(path) = discarded {
        line(format_args!(
            "The changes that this restore discarded are in {}.",
            path.display()
        ));
    }
    for peer in plan.offline.iter().filter(|peer| !peer.in_maintenance) {
        line(format_args!(
            "Wipe {} before you reconnect it: its old data could undo the restore.",
            peer.name
        ));
    }
    if plan.bumped_revision.is_none() {
        line("Reboot the workers: the revision was not raised, so their caches are stale.");
    }
    line("Once the agent has started and updated the status, review the work that Ichor holds:");
    line("  kubectl ichor why");
}
