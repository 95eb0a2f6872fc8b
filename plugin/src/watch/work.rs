//! Follows the work that a command has just requested or released.

use std::time::Duration;

use ichor_api::cluster::Reboots;
use ichor_api::conditions::PatchReason;
use ichor_api::history::TalosHistoryStatus;
use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_diagnosis::advice::Advice;
use ichor_diagnosis::findings::patch::readiness;
use ichor_diagnosis::history::{self, PatchSummary};
use ichor_diagnosis::{Group, State, findings};
use ichor_machine_config::boot::reboot_command;
use ichor_rules::availability::is_off;
use tokio::time::Instant;

use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::view::progress;
use crate::watch::explain::Topic;
use crate::watch::store::Select;
use crate::watch::{Frame, Watch, upgrade, wait};

/// How long a status may still describe the time before the command.
const REACTION: Duration = Duration::from_secs(30);

/// With `--watch`, follows the unfinished changes of a cluster, or the patches that one `machine` lacks.
pub async fn cluster(
    session: &Session,
    name: &str,
    machine: Option<&TalosMachine>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    if !session.follows() {
        return Ok(exit::DONE);
    }
    let reader = &wait::through_outages(session);
    let objects = Box::pin(Objects::read(reader, Some(&session.namespace), Some(name))).await?;
    let group = objects.cluster(Some(name));
    let all = group.changes(session.clock().now);
    let mut code = exit::DONE;
    if machine.is_none() {
        // A rollout that has not begun may be queued behind one that has.
        let mut rollouts: Vec<_> = group.rollouts().collect();
        rollouts.sort_by_key(|o| o.status.iter().any(|s| s.started_at.is_some()));
        while code == exit::DONE
            && let Some(rollout) = rollouts.pop()
        {
            code = Box::pin(operation(session, name_of(&rollout.metadata), io)).await?;
        }
        if code == exit::DONE && group.cluster.is_some_and(TalosCluster::manages_versions) {
            code = Box::pin(upgrade::run(session, name, &[], io)).await?;
        }
    }
    let lacking = all.iter().filter(|change| match machine {
        Some(machine) => change.record.is_patch() && change.concerns(machine, &group),
        None => change.is_unsent(&group),
    });
    let lacking = lacking
        .filter(|_| code == exit::DONE)
        .map(|c| &*c.record.name);
    Ok(code.max(patches(session, name, lacking, io).await?))
}

/// With `--watch`, follows each patch until one needs action.
pub async fn patches(
    session: &Session,
    cluster: &str,
    names: impl IntoIterator<Item = &str>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let mut code = exit::DONE;
    for name in names {
        if code == exit::DONE && session.follows() {
            code = Box::pin(patch(session, cluster, name, io)).await?;
        }
    }
    Ok(code)
}

/// Whether the edited or deleted patch `name` waits for a reboot that nobody has requested.
fn awaits_manual_reboot(name: &str, group: &Group<'_>) -> bool {
    let settings = group.cluster.and_then(|c| c.spec.configuration.as_ref());
    let mut reasons = group
        .machines
        .iter()
        .filter_map(|m| findings::configuration(m))
        .map(|finding| finding.wait.reason)
        .peekable();
    let waits = match group.patch(name) {
        Some(patch) => readiness(patch).is_some_and(|r| r.reason == PatchReason::RebootPending),
        None => {
            reasons.peek().is_some() && reasons.all(|reason| reason == PatchReason::RebootPending)
        }
    };
    waits && settings.is_none_or(|s| s.reboots != Reboots::Automatic)
}

/// With `--watch`, follows an operation whose status may still show the pause that the command has ended.
pub async fn operation(session: &Session, name: &str, io: &mut Io<'_>) -> Result<u8, Error> {
    if !session.follows() {
        return Ok(exit::DONE);
    }
    let reader = &wait::through_outages(session);
    let read = || resources::operation(reader, name);
    let has_reacted = async || Ok((read().await?.phase() != OperationPhase::Paused).then_some(()));
    wait::until(Duration::from_millis(500), REACTION * 2, has_reacted).await?;
    let mut current = read().await?;
    Box::pin(super::operation::follow(session, &mut current, None, io)).await
}

async fn patch(session: &Session, cluster: &str, name: &str, io: &mut Io<'_>) -> Result<u8, Error> {
    // With an unknown earlier revision, the patch's present state counts as an edit or a deletion.
    let mut seen = TalosHistoryStatus::default();
    seen.patches.insert(name.to_owned(), String::new());
    // A fix for a failed patch takes effect only after the settle time.
    let mut deadline = Instant::now() + REACTION * 6;
    let watch = Watch::new(session, Objects::default())
        .required::<TalosCluster>(Select::Name(cluster))
        .required::<TalosMachine>(Select::Cluster(cluster))
        .required::<TalosConfigPatch>(Select::All)
        .optional::<TalosOperation>(Select::Cluster(cluster));
    let followed = watch.follow(io, |store, format| {
        let group = store.objects.cluster(Some(cluster));
        let summary = group.patch(name).map(PatchSummary::of);
        let all = history::update(
            &mut seen,
            &group,
            Some(summary.as_slice()),
            format.clock.now,
        );
        let Some(change) = all.into_iter().rfind(|c| c.record.is_patch()) else {
            return Frame::lines([format!("The agent does not apply patch {name}.")])
                .ending(exit::WAIT);
        };
        let mut machines = group.machines.iter().filter(|m| !is_off(m));
        let is_removing =
            group.patch(name).is_none() && machines.any(|m| findings::patch::is_removing(m));
        let state = match change.state {
            State::Done if is_removing => State::Running,
            state => state,
        };
        let mut lines = progress::patch::lines(&change.record, state, &group, format);
        let needs_reboot = state != State::Done && awaits_manual_reboot(name, &group);
        if needs_reboot {
            let command = reboot_command(&group.machines, TalosMachine::waits_for_boot);
            let text = "To reboot the machines that require it:";
            lines.extend(Advice::run(text, command, &session.here()).lines());
        }
        let is_stopped = matches!(state, State::NeedsAction | State::Paused) || needs_reboot;
        let soon = Instant::now() + REACTION;
        if change.record.total > 0 && state != State::NeedsAction {
            deadline = if is_stopped { deadline.min(soon) } else { soon };
        }
        let code = match state {
            State::Done => Some(exit::DONE),
            _ => (is_stopped && Instant::now() >= deadline).then_some(exit::WAIT),
        };
        Frame::lines(lines)
            .explaining(is_stopped.then(|| Topic::cluster(cluster)))
            .ending(code)
    });
    followed.await.inspect_err(|_| {
        io.hint(
            "\nStopped watching. The patch continues. To see its state:",
            ichor("history", format!("tcp/{name}")),
        );
    })
}
