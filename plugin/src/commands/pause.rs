//! `kubectl ichor pause`: pauses one rollout, or the automatic rollouts of a cluster.

use ichor_api::operation::OperationPhase;
use ichor_api::start::Start;
use ichor_api::{TalosCluster, TalosOperation, names};
use ichor_gitops::tracking::TrackingDecision;
use ichor_text::printable;
use ichor_text::shell::Command;
use serde_json::json;

use crate::changes::{self, Change, Filter, Work};
use crate::cli::PauseArgs;
use crate::error::{Error, exit};
use crate::io::Io;
use crate::resources::{self, is_active_rollout, name_of};
use crate::session::Session;
use crate::target::Found;
use crate::write::flow::Call;
use crate::write::gather::Gathered;
use crate::write::plan::Action;
use crate::write::words::{Words, words};
use crate::{interrupt, output};

/// Pauses the target. Repeating the command changes nothing.
pub async fn run(session: &Session, args: &PauseArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    output::only(io.output, &output::CHANGES, "pause")?;
    let target = match Filter::named(session, args.target.as_ref()).await? {
        Filter::Object(Found::Cluster(cluster)) => {
            let name = name_of(&cluster.metadata);
            let route = route(session, &cluster, Action::Pause, args.override_).await?;
            let mut rollouts = match resources::operations(session, Some(&session.namespace)).await
            {
                Err(error) if cluster.rollout().paused && !error.is_not_found() => {
                    return Err(error);
                }
                listed => listed.unwrap_or_default(),
            };
            rollouts.retain(|o| o.spec.cluster_ref.name == name && is_active_rollout(o));
            if cluster.rollout().paused {
                end_starts(session, &cluster, &rollouts).await?;
            }
            let code = set_paused(session, &cluster, Action::Pause, route, io).await?;
            if code != exit::DONE {
                return Ok(code);
            }
            io.note("These continue: settings that restart nothing, the undo of a damaging patch, joins, removals, backups and operations that a user requests.");
            warn_of_requested_rollouts(session, &rollouts, io);
            format!("tcl/{name}")
        }
        filter => {
            let operation = rollout(session, filter).await?;
            let name = name_of(&operation.metadata);
            require_rollout(session, &operation, "pause")?;
            let mut patch = json!({"metadata": {"annotations": {names::PAUSE: "true"}}});
            if operation.annotation(names::START).is_some() {
                patch["metadata"]["annotations"][names::START] = json!(null);
            }
            resources::patch(session, &operation, patch).await?;
            let line = format!("talosoperation.{} {name:?} paused", names::GROUP);
            output::changed(session, "pause", &operation, &line, io).await?;
            name.to_owned()
        }
    };
    let flag = if args.override_ { "--override" } else { "" };
    let resume = session.suggest("kubectl ichor resume", &target, flag);
    io.note(&format!(
        "A machine that is already restarting is not interrupted. To continue:\n  {resume}"
    ));
    Ok(exit::DONE)
}

/// The named operation, or else the only rollout of the named machine or of the namespace.
async fn rollout(session: &Session, filter: Filter) -> Result<TalosOperation, Error> {
    if let Filter::Object(Found::Operation(operation)) = filter {
        return Ok(*operation);
    }
    let mut all = filter.changes(session).await?;
    let is_rollout = |change: &Change| change.operation().is_some_and(is_active_rollout);
    changes::prefer(&mut all, is_rollout);
    changes::prefer(&mut all, |change| !change.is_patch());
    let change = changes::only(session, "pause", all, |c| is_rollout(c) || c.is_patch()).await?;
    match change.work {
        Work::Operation(operation) => Ok(*operation),
        _ => Err(filter.refuse_patch(session, "pause", &change)),
    }
}

/// Stops the changes that were started during an earlier pause, which this pause does not edit.
async fn end_starts(
    session: &Session,
    cluster: &TalosCluster,
    operations: &[TalosOperation],
) -> Result<(), Error> {
    if cluster.annotation(names::START).is_some() {
        resources::patch(session, cluster, Start::patch(None)).await?;
    }
    for operation in operations {
        if operation.is_automatic() && operation.annotation(names::START).is_some() {
            resources::patch(session, operation, Start::patch(None)).await?;
        }
    }
    Ok(())
}

/// Fails unless `operation` is an unfinished rollout.
pub(super) fn require_rollout(
    session: &Session,
    operation: &TalosOperation,
    verb: &str,
) -> Result<(), Error> {
    if is_active_rollout(operation) {
        return Ok(());
    }
    let name = name_of(&operation.metadata);
    let (cause, next) = if operation.phase().is_over() || operation.is_being_deleted() {
        ("it has ended or was canceled", String::new())
    } else {
        let cancel = session.suggest("kubectl ichor cancel", name, "");
        (
            "it is not a rollout of several machines",
            format!("To cancel it:\n  {cancel}"),
        )
    };
    Err(Error::Failed {
        what: format!("cannot {verb} TalosOperation {name}: {cause}"),
        next,
    })
}

/// How `spec.rollout.paused` is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// To the cluster alone, if the value differs.
    Direct,
    /// To the cluster, and then to Git.
    Override,
}

/// Admission accepts any write from a user with the verb `override`, so the plugin itself requires
/// `--override` before it changes an object that Git may manage.
pub(super) async fn route(
    session: &Session,
    cluster: &TalosCluster,
    action: Action,
    overridden: bool,
) -> Result<Route, Error> {
    let (name, paused) = (name_of(&cluster.metadata), action == Action::Pause);
    // A repeated override opens a pull request that failed earlier.
    if cluster.rollout().paused == paused && !overridden {
        return Ok(Route::Direct);
    }
    let tracking = Box::pin(Gathered::read(session, action, name, false))
        .await?
        .tracking;
    if matches!(&tracking, TrackingDecision::Known(by) if !by.is_managed()) {
        return Ok(Route::Direct);
    }
    if overridden {
        return Ok(Route::Override);
    }
    let verb = words(action).command;
    let command = Command::new("kubectl ichor")
        .words(verb)
        .arg(format_args!("tcl/{name}"))
        .words("--override");
    Err(Error::Refused(format!(
        "cannot {verb} TalosCluster {name} ({}).\nSet spec.rollout.paused to {paused} in Git. Or change the cluster now and open a pull request, which requires the RBAC verb override:\n  {command}{}",
        printable(&tracking.to_string()),
        session.here()
    )))
}

/// Sets `spec.rollout.paused`, prints the result and returns the exit code.
pub(super) async fn set_paused(
    session: &Session,
    cluster: &TalosCluster,
    action: Action,
    route: Route,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (name, paused) = (name_of(&cluster.metadata), action == Action::Pause);
    if route == Route::Override {
        let mut call = Call {
            override_asked: true,
            silent: true,
            interactive: io.is_interactive(),
            ..Call::new(session, action, name)
        };
        let ended = Box::pin(call.perform(io, std::pin::pin!(interrupt::pressed()))).await?;
        // These commands succeed once the cluster has the value, whatever happens in Git.
        return Ok(if ended.completed {
            exit::DONE
        } else {
            ended.code
        });
    }
    let Words { command, done, .. } = words(action);
    let patch = json!({"spec": {"rollout": {"paused": paused.then_some(true)}}});
    if cluster.rollout().paused != paused
        && resources::patch(session, cluster, patch)
            .await?
            .rollout()
            .paused
            != paused
    {
        return Err(Error::Failed {
            what: format!(
                "failed to {command} TalosCluster {name}: the API server did not store spec.rollout.paused"
            ),
            next: format!(
                "Check that the CRDs are current:\n  kubectl ichor doctor{}",
                session.given.flags()
            ),
        });
    }
    let line = format!("Automatic rollouts of TalosCluster {name} are {done}.");
    output::changed(session, command, cluster, &line, io).await?;
    Ok(exit::DONE)
}

fn warn_of_requested_rollouts(session: &Session, operations: &[TalosOperation], io: &mut Io<'_>) {
    for operation in operations {
        if operation.phase() != OperationPhase::Paused && !operation.is_automatic() {
            let name = name_of(&operation.metadata);
            let pause = session.suggest("kubectl ichor pause", name, "");
            io.note(&format!("Warning: {name} continues, because a user requested it. To pause it too:\n  {pause}"));
        }
    }
}
