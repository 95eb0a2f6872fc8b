//! `kubectl ichor replace MACHINE [--with NEW]`: the two steps that a person would take, in the order
//! that etcd needs. Whatever breaks it off, the same command goes on from there.

use std::time::{Duration, Instant};

use ichor_api::cluster::RemovalOutcome;
use ichor_api::conditions::{JOINING, MachineReadyReason, READY};
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine};
use k8s_openapi::jiff::Timestamp;

use crate::age::seconds_between;
use crate::cli::{DryRun, GatedArgs, GatedWriteArgs, RemoveWriteArgs, ReplaceArgs};
use crate::commands::removal::{Around, became, find};
use crate::commands::{approve, remove};
use crate::error::{Error, exit};
use crate::io::{Env, Io};
use crate::resources::{self, name_of};
use crate::session::Session;
use crate::view::{reachability, removal};

/// Runs it to its end.
pub async fn run(
    session: &Session,
    args: &ReplaceArgs,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (machine, yes) = (args.machine.as_str(), args.yes);
    if !yes && !io.in_is_terminal {
        return Err(Error::Usage(format!(
            "this wipes {machine}, and there is no terminal to ask on: nothing was written. To do it unasked, add --yes"
        )));
    }
    let old = find(session, machine).await;
    session.tell(io);
    let Some(with) = args.with.as_deref() else {
        return again(session, old?, args, env, io).await;
    };
    let old = match old {
        // It is gone already: what is left is the new one.
        Err(error) if error.is_not_found() && became(session, machine).await.is_some() => {
            return join(session, with, yes, env, io).await;
        }
        old => old?,
    };
    let new = resources::machine(session, with).await?;
    let name = name_of(&old.metadata);
    let fits = new.metadata.uid != old.metadata.uid
        && !new.is_being_deleted()
        && new.spec.role == old.spec.role
        && new.spec.cluster_ref == old.spec.cluster_ref;
    if !fits {
        return Err(Error::Refused(format!(
            "{with} cannot take the place of {name}: it takes another machine of cluster {}, a {}, that stays. Nothing was written",
            old.spec.cluster_ref.name, old.spec.role
        )));
    }
    let here = session.given.at(&session.namespace);
    // One that is in the cluster already takes a place only where there is one too many.
    if new.identity().node_id.is_some()
        && !old.is_being_deleted()
        && !is_spare(session, &new).await?
    {
        return Err(Error::Refused(format!(
            "{with} is in the cluster already, and takes nobody's place. Nothing was written. To remove {name} alone:\n  kubectl ichor remove {name}{here}"
        )));
    }
    if !yes && !old.is_being_deleted() {
        let answer = io.ask(&format!(
            "{with} takes the place of {name}, which is REMOVED and WIPED.\nType {name} to go on: "
        ));
        if answer.as_deref() != Some(name) {
            return Err(Error::Failed {
                what: "not confirmed: nothing was written".to_owned(),
                next: String::new(),
            });
        }
    }
    let mut goes = RemoveWriteArgs {
        machines: vec![name.to_owned()],
        // A removal that is held goes on only where that is said.
        yes: yes || !old.is_being_deleted(),
        watch: true,
        wait: true,
        accept_data_loss: args.accept_data_loss.clone(),
        dry_run: DryRun::None,
        again: false,
    };
    let joined = if is_dead(&old, session.clock().now) {
        None
    } else {
        // That it is dead may not be noticed yet.
        tokio::select! {
            joined = join(session, with, yes, env, io) => Some(joined),
            () = dies(session, &old) => None,
        }
    };
    if let Some(joined) = joined {
        let code = match joined {
            Err(Error::Interrupted) => {
                io.note(&format!(
                    "{name} stays until you run the same command again."
                ));
                return Err(Error::Interrupted);
            }
            code => code?,
        };
        if code != exit::DONE {
            return Ok(code);
        }
        let new = resources::machine(session, with).await?;
        if new.is_control_plane() && !old.is_being_deleted() && !is_spare(session, &new).await? {
            return Err(Error::Refused(format!(
                "{with} is in, and {name} stays: another control plane has gone meanwhile"
            )));
        }
        if !is_well(&new) {
            return Err(Error::WouldWait(format!(
                "{with} has not joined yet, so {name} stays.\nSee why, and then run the same command again:\n  kubectl ichor why {with}{here}"
            )));
        }
        return Box::pin(remove::run(session, &goes, false, None, env, io)).await;
    }
    // etcd takes no member while one is dead.
    goes.watch = false;
    let code = Box::pin(remove::run(session, &goes, false, None, env, io)).await?;
    if code != exit::DONE {
        return Ok(code);
    }
    let code = join(session, with, yes, env, io).await?;
    if code == exit::DONE
        && let Ok(left) = find(session, name).await
    {
        let around = Around::of(session, &left).await;
        io.out_lines(removal::lines(
            &left,
            &around.group(&left),
            &session.format(io),
        ));
    }
    Ok(code)
}

/// How long a machine that was wiped may take until it is declared again and seen to wait.
const SEEN_WITHIN: Duration = Duration::from_mins(10);

/// Wipes a machine and lets it in again, under its name.
async fn again(
    session: &Session,
    machine: TalosMachine,
    args: &ReplaceArgs,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = name_of(&machine.metadata).to_owned();
    let here = session.given.at(&session.namespace);
    let status = machine.status.as_ref();
    let waits = status.is_some_and(|status| status.maintenance.is_some());
    let joins = machine.condition(JOINING).is_some() && !is_well(&machine);
    if !machine.is_being_deleted() && !waits && !joins && was_wiped(session, &machine).await? {
        io.out_lines([
            format!("{name} was wiped less than an hour ago and is back: nothing is done."),
            "To wipe it once more, remove it, and declare it again:".to_owned(),
            format!("  kubectl ichor remove {name}{here}"),
        ]);
        return Ok(exit::DONE);
    }
    if machine.is_being_deleted() || !(waits || joins) {
        if remove::is_in_git(session, env, &machine).await {
            return Err(Error::Refused(format!(
                "Git manages {name}, and would create it while it is wiped. Nothing was written. Put another machine in its place:\n  kubectl ichor replace {name} --with NEW{here}"
            )));
        }
        let goes = RemoveWriteArgs {
            machines: vec![name.clone()],
            yes: args.yes,
            watch: true,
            wait: args.wait,
            accept_data_loss: args.accept_data_loss.clone(),
            dry_run: DryRun::None,
            again: true,
        };
        let code = Box::pin(remove::run(session, &goes, false, None, env, io)).await?;
        if code != exit::DONE {
            return Ok(code);
        }
        // The agent declares it again, and sees it wait.
        let began = Instant::now();
        loop {
            let now = resources::machine(session, &name).await.ok();
            let now = now.filter(|now| now.metadata.uid != machine.metadata.uid);
            if now.is_some_and(|now| now.status.is_some_and(|s| s.maintenance.is_some())) {
                break;
            }
            if began.elapsed() > SEEN_WITHIN {
                return Err(Error::WouldWait(format!(
                    "{name} is removed, and was not seen in maintenance mode since. See why, and then run the same command again:\n  kubectl ichor why {name}{here}"
                )));
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
    let code = join(session, &name, args.yes, env, io).await?;
    if code == exit::DONE && !is_well(&resources::machine(session, &name).await?) {
        return Err(Error::WouldWait(format!(
            "{name} is on its way, and has not joined yet. To follow it:\n  kubectl ichor status {name} -w{here}"
        )));
    }
    Ok(code)
}

/// Whether the cluster has a control plane more than it declares.
async fn is_spare(session: &Session, new: &TalosMachine) -> Result<bool, Error> {
    let cluster = &new.spec.cluster_ref.name;
    let namespace = Some(session.namespace.as_str());
    let clusters = resources::clusters(session, namespace, None).await?;
    let is_it = |c: &&TalosCluster| name_of(&c.metadata) == cluster;
    let declared = clusters
        .iter()
        .find(is_it)
        .map(|c| c.spec.control_plane.count);
    let machines = resources::machines(session, namespace, None).await?;
    let stay = machines.iter().filter(|m| {
        m.is_control_plane()
            && m.spec.approved
            && !m.is_being_deleted()
            && m.spec.cluster_ref.name == *cluster
    });
    let stay = i32::try_from(stay.count()).unwrap_or(i32::MAX);
    Ok(new.is_control_plane() && declared.is_some_and(|declared| stay > declared))
}

/// Whether its object was made anew within the last hour, after a removal under its name: the same
/// command typed again does not wipe it again.
async fn was_wiped(session: &Session, machine: &TalosMachine) -> Result<bool, Error> {
    let (meta, now) = (&machine.metadata, session.clock().now);
    let clusters = resources::clusters(session, Some(&session.namespace), None).await?;
    let removals = clusters.iter().filter_map(|c| c.status.as_ref());
    let mut removals = removals.flat_map(|status| &status.removals);
    Ok(removals.any(|removal| {
        Some(&removal.machine) == meta.name.as_ref()
            && Some(&removal.uid) != meta.uid.as_ref()
            && removal.outcome == RemovalOutcome::Wiped
            && seconds_between(&removal.finished_at, now) < 3600
    }))
}

async fn join(
    session: &Session,
    name: &str,
    yes: bool,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let args = GatedArgs {
        write: GatedWriteArgs {
            names: vec![name.to_owned()],
            yes,
            dry_run: DryRun::None,
        },
        override_: false,
    };
    let action = ichor_rules::write_plan::Action::Approve;
    Box::pin(approve::run(session, action, &args, None, env, io)).await
}

fn is_well(machine: &TalosMachine) -> bool {
    let ready = machine.condition(READY);
    ready.is_some_and(|ready| ready.status == ConditionStatus::True)
}

/// Waits until it is seen to be dead.
async fn dies(session: &Session, machine: &TalosMachine) {
    let name = name_of(&machine.metadata);
    loop {
        tokio::time::sleep(Duration::from_secs(2)).await;
        if let Ok(now) = resources::machine(session, name).await
            && is_dead(&now, Timestamp::now())
        {
            return;
        }
    }
}

/// Whether it leaves first. Only etcd minds, and elects now and then.
fn is_dead(machine: &TalosMachine, now: Timestamp) -> bool {
    use MachineReadyReason::{EtcdUnhealthy, NodeUnreachable};
    let is_silent = machine.condition(READY).is_some_and(|ready| {
        match MachineReadyReason::parse(&ready.reason) {
            Some(NodeUnreachable) => !reachability::is_cut_off(machine),
            Some(EtcdUnhealthy) => seconds_between(&ready.last_transition_time, now) > 300,
            _ => false,
        }
    });
    machine.is_being_deleted() || (machine.is_control_plane() && is_silent)
}
