//! `ichor-agent restore`: recovers etcd from a workstation, using only the Talos API.
//!
//! Kubernetes is unavailable, and a restore would erase its own custom resource. A journal in a
//! state directory therefore takes the place of both the status and the cluster lock.

mod args;
mod checks;
mod database;
mod decide;
mod error;
mod execute;
mod journal;
mod loss;
mod members;
mod observe;
mod output;
mod plan;
mod source;
mod survey;
#[cfg(test)]
mod tests;

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::process::ExitCode;

use ichor_talos::TalosConfig;
use ichor_text::{count, printable};
use jiff::Timestamp;

pub use self::args::RestoreArgs;
use self::error::{Error, Refusal, Result};
use self::execute::Execution;
use self::journal::{Entry, Log, Plan, Progress, Target};
use self::output::line;
use crate::runtime::failpoint;

/// Runs or resumes a restore. It blocks on files and on the terminal, so it must not be spawned.
pub async fn restore(args: RestoreArgs) -> ExitCode {
    let fail = |error: Error| {
        eprintln!("error: {}", printable(&error.to_string()));
        ExitCode::from(error.exit_code())
    };
    let (config, mut log) = match open(&args) {
        Ok(opened) => opened,
        Err(error) => return fail(error),
    };
    let result = Box::pin(run(&args, &config, &mut log)).await;
    let _ = fs::remove_file(args.state.join(database::PARTIAL));
    let Err(error) = result else {
        line(format_args!(
            "{} contains unencrypted cluster data. Delete it when you no longer need it.",
            args.state.display()
        ));
        return ExitCode::SUCCESS;
    };
    let code = fail(error);
    if log.progress.is_started {
        eprintln!(
            "The restore is incomplete. Keep {}: it holds the rescued data, and the same command resumes from it.",
            args.state.display()
        );
    } else {
        eprintln!("No machine was changed.");
    }
    code
}

fn open(args: &RestoreArgs) -> Result<(TalosConfig, Log)> {
    let default = || {
        std::env::home_dir()
            .unwrap_or_default()
            .join(".talos/config")
    };
    let text = source::read(&args.talosconfig.clone().unwrap_or_else(default))?;
    let config = TalosConfig::parse(&text, Timestamp::now())?;
    if !args.state.exists() {
        let created = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&args.state);
        // The working directory is often the cluster's Git repository.
        created
            .and_then(|()| fs::write(args.state.join(".gitignore"), "*\n"))
            .map_err(Error::file(&args.state))?;
    }
    Ok((config, Log::open(&args.state)?))
}

async fn run(args: &RestoreArgs, config: &TalosConfig, log: &mut Log) -> Result<()> {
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
            Box::pin(source::rescue_again(
                args,
                config,
                &plan.machines,
                &log.progress,
            ))
            .await?;
        }
    } else {
        let Some(plan) = plan::prepare(args, config).await? else {
            return Ok(());
        };
        log.record(Entry::Planned(plan))?;
        failpoint::hit("restore-after-plan");
    }
    Execution::new(args, config, log)?.run().await?;
    summarize(&log.progress.plan);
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
    let known: Vec<_> = plan
        .machines
        .iter()
        .map(Target::peer)
        .chain(plan.offline.clone())
        .collect();
    let is_known = |name: &String| known.iter().any(|peer| peer.matches(name));
    let nodes: Vec<_> = args.nodes.iter().map(ToString::to_string).collect();
    if !nodes.iter().all(is_known)
        || remaining
            .iter()
            .any(|target| !nodes.contains(&target.address))
    {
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
    Ok(offline
        .into_iter()
        .map(|target| target.name.clone())
        .collect())
}

fn summarize(plan: &Plan) {
    line(format_args!(
        "etcd is restored on {}. Kubernetes can take a few minutes to start.",
        count(plan.machines.len(), "control plane")
    ));
    for peer in &plan.offline {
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
