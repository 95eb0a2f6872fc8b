//! `kubectl ichor replace`: joins one machine and removes another in the order that etcd requires,
//! or wipes a machine and joins it again. An interrupted command continues when it is repeated.

mod patches;
mod preflight;

use std::time::Duration;

use clap::Args;
use ichor_api::TalosMachine;
use ichor_api::conditions::{JOINING, MachineReadyReason};
use ichor_rules::{Rule, Verdict};
use ichor_text::printable;

use crate::actions::audit;
use crate::actions::gated::{self, Batch};
use crate::actions::remove::{self, Afterward, RemovalRequest};
use crate::actions::write::Call;
use crate::args::machines::{MachineArg, WipeFlags};
use crate::args::{complete, examples, parse};
use crate::client::consent::Consent;
use crate::client::kinds;
use crate::client::objects::Objects;
use crate::client::removed::became;
use crate::client::resources::{self, name_of};
use crate::client::session::{DryRun, Session};
use crate::client::target::{self, find};
use crate::plan::replace::{
    self, Step, check_pair, in_maintenance, is_dead, is_ready, is_spare, require_unmanaged,
    was_wiped,
};
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::ui::output;
use crate::view::removal;
use crate::view::render::warnings;
use crate::watch::wait;

/// Replace a machine with a new one, or wipe it and join it again
///
/// Always follows the work. --yes accepts the fingerprint that the new machine reports.
///
/// Repeats a failed request for up to two minutes. `-o json` prints one AuditRecord at the end, whose `object` is the new
/// machine. Pull requests are reported only on stderr.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("replace cp-2 --with cp-4", "replace worker-1"))]
pub struct ReplaceArgs {
    /// The new TalosMachine, in maintenance mode. If omitted, the same machine is wiped and joins again
    #[arg(long, value_name = "MACHINE", value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE))]
    pub with: Option<String>,
    #[command(flatten)]
    pub target: MachineArg,
    #[command(flatten)]
    pub wipe: WipeFlags,
}

/// Replaces the machine and watches each step.
pub async fn run(session: &Session, args: &ReplaceArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    if session.is_dry() {
        return Box::pin(dry_run(session, args, io)).await;
    }
    session.require_terminal(io)?;
    let old = find(session, &args.target.machine).await;
    let name = old
        .as_ref()
        .map_or(args.target.machine.as_str(), |old| name_of(&old.metadata))
        .to_owned();
    let session = &wait::through_outages(session);
    let with = match &args.with {
        Some(with) => Some(target::machine_name(session, with).await?),
        None => None,
    };
    let steps = async |io: &mut Io<'_>| match (old, with.as_deref()) {
        (Ok(old), None) => Box::pin(reinstall(session, old, args, io)).await,
        (Ok(old), Some(new)) => Box::pin(exchange(session, old, new, args, io)).await,
        // The old machine has been removed, so only the join remains.
        (Err(error), Some(new))
            if error.is_not_found() && became(session, &name).await.is_some() =>
        {
            join(session, new, io).await
        }
        (Err(error), _) => Err(error),
    };
    let code = io.in_steps(steps).await?;
    let new_name = with.as_deref().unwrap_or(&name);
    let stopped = format!(
        "the replacement of {name} has stopped. To see why:\n  {}",
        session.suggest("kubectl ichor why", new_name, "")
    );
    match code {
        exit::WAIT => output::blocked(io, &Error::would_wait(stopped)),
        exit::REFUSED => output::blocked(io, &Error::refused(stopped)),
        _ => {}
    }
    if code == exit::DONE {
        let mut new = resources::machine(session, new_name).await?;
        if is_ready(&new) {
            Box::pin(patches::wait(session, new_name, None, io)).await?;
            // The replacement has finished, even if this read fails.
            new = resources::machine(session, new_name).await.unwrap_or(new);
        }
        let state = if is_ready(&new) {
            "is Ready"
        } else {
            "is not Ready yet"
        };
        let notice = format!("{new_name}, the replacement for {name}, {state}");
        audit::recorded(session, "replace", &new, &notice, io).await?;
    }
    Ok(code)
}

/// Replaces `old` with the machine named `with`.
async fn exchange(
    session: &Session,
    old: TalosMachine,
    with: &str,
    args: &ReplaceArgs,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let new = replace::replacement(session, with, &old).await?;
    let name = name_of(&old.metadata);
    check_pair(session, &old, &new).await?;
    preflight::permissions(session, name, Some(with)).await?;
    let has_joined = new.identity().node_id.is_some();
    let dead = is_dead(&old, session.clock().now);
    if !old.is_being_deleted() {
        if has_joined {
            io.note(&format!(
                "{with} has already joined the cluster. Only the removal of {name} remains."
            ));
        } else if dead {
            Box::pin(preflight::before_dead_removal(session, &old, with, io)).await?;
        }
        if !session.yes {
            let report = Box::pin(replace::gather(session, name, Some(with))).await;
            let plans = report.as_ref().map(|r| std::slice::from_ref(&r.plan));
            for line in warnings("replacement", plans) {
                io.note(&line);
            }
            let mut warning = format!("{with} replaces {name}. {name} will be REMOVED and WIPED.");
            if powers_off(&old) {
                warning.push_str(" The machine powers off after the wipe.");
            }
            let (warning, word) = (warning.as_str(), name);
            session.obtain(Consent::Typed { warning, word }, io)?;
        }
    }
    // Resuming a held removal needs another confirmation.
    let confirmed = session.with_consent();
    let removing = if old.is_being_deleted() {
        session
    } else {
        &confirmed
    };
    let mut request = RemovalRequest {
        watch: true,
        queue: true,
        ..args.wipe.request(vec![name.to_owned()], Afterward::Deleted)
    };
    if !dead {
        // The agent may not have noticed a failure yet.
        let joined = tokio::select! {
            joined = join(session, with, io) => Some(joined),
            () = dies(session, &old) => None,
        };
        match joined {
            Some(Ok(exit::DONE)) => {
                require_joined(session, name, with).await?;
                Box::pin(patches::wait(session, with, Some(name), io)).await?;
                return Box::pin(remove::run(removing, &request, io)).await;
            }
            Some(stopped) => {
                io.note(&format!(
                    "{name} was not removed. To continue, run the same command again."
                ));
                return stopped;
            }
            None => Box::pin(preflight::before_dead_removal(session, &old, with, io)).await?,
        }
    }
    request.watch = false;
    request.before_replacement = !old.is_being_deleted();
    let code = Box::pin(remove::run(removing, &request, io)).await?;
    if code != exit::DONE {
        return Ok(code);
    }
    let code = join(session, with, io).await?;
    if code == exit::DONE
        && let Ok(left) = find(session, name).await
    {
        let around = Objects::around(session, &left).await;
        io.out_lines(removal::lines(
            &left,
            &around.group(&left),
            &session.format(io),
        ));
    }
    Ok(code)
}

/// Fails unless the machine named `with` is ready to take over from `old`.
async fn require_joined(session: &Session, old: &str, with: &str) -> Result<(), Error> {
    let new = resources::machine(session, with).await?;
    if !is_ready(&new) {
        return Err(Error::would_wait(format!(
            "{old} was not removed because its replacement {with} is not Ready."
        ))
        .hint(
            "Find the cause, then run the same command again:",
            ichor("why", with),
        ));
    }
    if new.is_control_plane() && !is_spare(session, &new).await? {
        return Err(Error::refused(format!(
            "{with} has joined, but {old} was not removed: the cluster would have fewer control planes than spec.controlPlane.count"
        )));
    }
    Ok(())
}

/// How long a wiped machine may take to appear in maintenance mode.
const SEEN_WITHIN: Duration = Duration::from_mins(10);

/// Wipes a machine and joins it again under the same name.
async fn reinstall(
    session: &Session,
    machine: TalosMachine,
    args: &ReplaceArgs,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = name_of(&machine.metadata);
    let joins = machine.condition(JOINING).is_some() && !is_ready(&machine);
    let deleted = machine.is_being_deleted();
    if deleted || !(in_maintenance(&machine) || joins) {
        if !deleted && !machine.spec.approved && machine.identity().node_id.is_none() {
            // An earlier run wiped the machine, which has not started since.
            io.note(&format!("{name} is not part of the cluster, so there is nothing to wipe. If the machine is off, power it on."));
        } else if !deleted && was_wiped(session, &machine).await? {
            io.out_lines([
                format!(
                    "The replacement of {name} is already complete: it was reinstalled within the last hour. No changes were made."
                ),
                "To wipe the machine again, which requires the RBAC verb override:"
                    .to_owned(),
                format!("  {}", session.suggest("kubectl ichor reset", name, "")),
            ]);
            return Ok(exit::DONE);
        } else {
            let code = Box::pin(wipe(session, &machine, args, io)).await?;
            if code != exit::DONE {
                return Ok(code);
            }
        }
        wait_for_maintenance(session, &machine, io).await?;
    }
    let code = join(session, name, io).await?;
    if code == exit::DONE && !is_ready(&resources::machine(session, name).await?) {
        return Err(
            Error::would_wait(format!("{name} has not joined the cluster yet."))
                .hint("To watch:", ichor("status", name).words("-w")),
        );
    }
    Ok(code)
}

/// Removes the machine and has the agent recreate its TalosMachine.
async fn wipe(
    session: &Session,
    machine: &TalosMachine,
    args: &ReplaceArgs,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = name_of(&machine.metadata);
    require_unmanaged(session, machine).await?;
    preflight::permissions(session, name, None).await?;
    // The agent checks a removal that has already started.
    if !machine.is_being_deleted() {
        preflight::can_join(session, machine, name, io).await?;
    }
    if powers_off(machine) {
        io.note(&format!(
            "You will need to power {name} on after the wipe. Ichor cannot do that."
        ));
    }
    let request = RemovalRequest {
        watch: true,
        // The agent reports the wait for a failed member, which needs no other control plane.
        before_replacement: args.wipe.queue
            && machine.ready_reason() == Some(MachineReadyReason::EtcdUnhealthy),
        ..args
            .wipe
            .request(vec![name.to_owned()], Afterward::JoinsAgain)
    };
    let code = Box::pin(remove::run(session, &request, io)).await?;
    if code == exit::DONE && powers_off(machine) {
        io.note(&format!("{name} is powered off. Power it on to continue."));
    }
    Ok(code)
}

/// Waits until the agent reports the recreated TalosMachine in maintenance mode.
async fn wait_for_maintenance(
    session: &Session,
    machine: &TalosMachine,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let (name, address) = (name_of(&machine.metadata), printable(&machine.spec.address));
    io.note(&format!(
        "Waiting for {name} to enter maintenance mode at {address}."
    ));
    let check = async || {
        let current = resources::machine(session, name).await.ok();
        Ok(current.filter(|current| !current.is_being_deleted() && in_maintenance(current)))
    };
    let seen = wait::until(Duration::from_millis(500), SEEN_WITHIN, check).await?;
    if seen.is_some() {
        return Ok(());
    }
    Err(Error::would_wait(format!(
        "timed out waiting for {name} to enter maintenance mode at {address}.\nCheck that the machine is powered on and has that address, then run the same command again."
    )))
}

/// Whether a reset leaves the machine powered off, as it does on cloud platforms.
fn powers_off(machine: &TalosMachine) -> bool {
    machine
        .status
        .as_ref()
        .and_then(|status| status.powers_off_after_reset)
        == Some(true)
}

async fn join(session: &Session, name: &str, io: &mut Io<'_>) -> Result<u8, Error> {
    let machine = resources::machine(session, name).await;
    let names = [name.to_owned()];
    let approval = Batch {
        replace_member: machine
            .is_ok_and(|m| in_maintenance(&m) && m.identity().etcd_member_id.is_some()),
        ..Batch::new(Call::Approve(None), &names)
    };
    Box::pin(gated::run(session, approval, io)).await
}

/// Waits until the machine counts as dead.
async fn dies(session: &Session, machine: &TalosMachine) {
    let name = name_of(&machine.metadata);
    let check = async || {
        let current = resources::machine(session, name).await.ok();
        Ok(current.filter(|current| is_dead(current, session.clock().now)))
    };
    let _ = wait::until(Duration::from_secs(2), Duration::MAX, check).await;
}

/// Prints the plan. Of the writes, only the approval can pass through admission in advance.
async fn dry_run(session: &Session, args: &ReplaceArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let old = find(session, &args.target.machine).await?;
    let (name, with) = (name_of(&old.metadata), args.with.as_deref());
    let (report, permitted) = tokio::join!(
        Box::pin(replace::gather(session, name, with)),
        Box::pin(preflight::permissions(session, name, with))
    );
    let mut report = report?;
    let (lost, accepted) = (&report.plan.lost, &args.wipe.accept_data_loss);
    if !lost.is_empty() && lost.iter().all(|claim| accepted.contains(claim)) {
        report.plan = report.plan.without(Rule::LocalData);
    }
    io.out_lines(report.lines(&session.format(io), false));
    let verdict = report.plan.verdict;
    if verdict == Verdict::Refuse || (verdict == Verdict::Wait && !args.wipe.queue) {
        let message = format!("the replacement of {name} would be blocked");
        return Err(Error::blocked(
            verdict == Verdict::Refuse,
            report.plan.reasons(),
            message,
        ));
    }
    permitted?;
    if let Some(with) = with
        .filter(|_| session.dry_run == DryRun::Server && report.steps.first() == Some(&Step::Join))
        && let failed @ 1.. = join(&session.with_consent(), with, io).await?
    {
        return Ok(failed);
    }
    let line = format!("{name} would be replaced.");
    audit::done(session, "replace", &old, &line, io).await?;
    Ok(exit::DONE)
}
