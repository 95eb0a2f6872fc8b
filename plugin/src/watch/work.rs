//! Follows the work that a command has just requested or released.

use std::time::Duration;

use ichor_api::cluster::Reboots;
use ichor_api::conditions::PatchReason;
use ichor_api::config_patch::{PatchState, PatchedMachine};
use ichor_api::history::TalosHistoryStatus;
use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_diagnosis::advice::Advice;
use ichor_diagnosis::findings::patch::readiness;
use ichor_diagnosis::{Group, State, findings};
use ichor_machine_config::boot::reboot_command;
use ichor_rules::availability::is_off;
use tokio::time::Instant;

use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::view::history::Timeline;
use crate::view::progress;
use crate::watch::explain::Topic;
use crate::watch::store::Select;
use crate::watch::{Frame, Watch, operation, upgrade, wait};

/// How long a status may still describe the time before the command.
const REACTION: Duration = Duration::from_secs(30);

/// Work that can be followed.
#[derive(Debug)]
pub enum Released {
    Operation(String),
    /// A cluster, and one of its patches.
    Patch(String, String),
    /// The patches that a cluster has yet to send.
    Patches(String),
    /// A cluster, and the machine whose unapplied patches are followed.
    Machine(String, String),
    /// The patches and the automatic rollouts of a cluster.
    Cluster(String),
}

impl Released {
    /// If the user `asked`, follows the work until it ends or needs action.
    pub async fn follow(
        &self,
        session: &Session,
        asked: bool,
        io: &mut Io<'_>,
    ) -> Result<u8, Error> {
        if !asked || session.is_dry() {
            return Ok(exit::DONE);
        }
        io.lines_to_stderr |= io.output.is_some();
        let cluster = match self {
            Self::Operation(name) => return Box::pin(resumed(session, name, io)).await,
            Self::Patch(cluster, name) => return Box::pin(patch(session, cluster, name, io)).await,
            Self::Patches(cluster) | Self::Machine(cluster, _) | Self::Cluster(cluster) => cluster,
        };
        let (reader, namespace) = (&wait::through_outages(session), Some(&*session.namespace));
        let objects = Objects::read(reader, namespace, Some(cluster)).await?;
        let group = objects.groups(Some(cluster)).pop().unwrap_or_default();
        let mut patches = findings::patch::pending(group.patches, &group.machines);
        if let Self::Machine(_, name) = self {
            let lacks = |m: &PatchedMachine| m.name == *name && m.state != PatchState::Applied;
            let unapplied = group
                .patches
                .iter()
                .filter(|p| findings::patch::machines(p).iter().any(lacks));
            patches = unapplied.map(|p| name_of(&p.metadata)).collect();
        }
        let mut code = exit::DONE;
        if let Self::Cluster(_) = self {
            // A rollout that has not begun may be queued behind one that has.
            let mut rollouts: Vec<_> = group.rollouts().collect();
            rollouts.sort_by_key(|o| o.status.iter().any(|s| s.started_at.is_some()));
            while code == exit::DONE
                && let Some(rollout) = rollouts.pop()
            {
                code = Box::pin(resumed(session, name_of(&rollout.metadata), io)).await?;
            }
            if code == exit::DONE && group.cluster.is_some_and(TalosCluster::manages_versions) {
                code = Box::pin(upgrade::run(session, cluster, &[], io)).await?;
            }
        }
        while code == exit::DONE
            && let Some(name) = patches.pop_first()
        {
            code = Box::pin(patch(session, cluster, name, io)).await?;
        }
        Ok(code)
    }
}

/// Whether the edited or deleted patch `name` waits for a reboot that nobody has requested.
fn awaits_manual_reboot(name: &str, group: &Group<'_>) -> bool {
    let settings = group.cluster.and_then(|c| c.spec.configuration.as_ref());
    let mut reasons = group
        .machines
        .iter()
        .filter_map(|m| findings::configuration(m))
        .map(|finding| finding.on.reason)
        .peekable();
    let waits = match group.patch(name) {
        Some(patch) => readiness(patch).is_some_and(|r| r.reason == PatchReason::RebootPending),
        None => {
            reasons.peek().is_some() && reasons.all(|reason| reason == PatchReason::RebootPending)
        }
    };
    waits && settings.is_none_or(|s| s.reboots != Reboots::Automatic)
}

/// Follows an operation whose status may still show the pause that the command has ended.
async fn resumed(session: &Session, name: &str, io: &mut Io<'_>) -> Result<u8, Error> {
    let reader = &wait::through_outages(session);
    let read = || resources::operation(reader, name);
    let has_reacted = async || Ok((read().await?.phase() != OperationPhase::Paused).then_some(()));
    wait::until(Duration::from_millis(500), REACTION * 2, has_reacted).await?;
    let current = read().await?;
    let cluster = Some(current.spec.cluster_ref.name.as_str());
    let machines = resources::machines(reader, Some(&session.namespace), cluster).await;
    operation::follow(session, current, &machines.unwrap_or_default(), None, io).await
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
        let group = store
            .objects
            .groups(Some(cluster))
            .pop()
            .unwrap_or_default();
        let Some((change, present)) = Timeline::of_patch(name, &group, &mut seen, format.clock)
        else {
            return Frame::lines([format!("The agent does not apply patch {name}.")])
                .ending(exit::WAIT);
        };
        let mut machines = group.machines.iter().filter(|m| !is_off(m));
        let is_removing =
            group.patch(name).is_none() && machines.any(|m| findings::patch::is_removing(m));
        let state = present
            .map(|present| present.state)
            .or(is_removing.then_some(State::Running))
            .unwrap_or(State::Done);
        let mut lines = progress::patch::lines(&change, state, &group, format);
        let needs_reboot = state != State::Done && awaits_manual_reboot(name, &group);
        if needs_reboot {
            let command = reboot_command(&group.machines, TalosMachine::waits_for_boot);
            let text = "To reboot the machines that require it:";
            lines.extend(Advice::run(text, command, &session.here()).lines());
        }
        let is_stopped = matches!(state, State::NeedsAction | State::Paused) || needs_reboot;
        let soon = Instant::now() + REACTION;
        if change.total > 0 && state != State::NeedsAction {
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
