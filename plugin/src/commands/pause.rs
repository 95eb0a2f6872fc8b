//! `kubectl ichor pause`: pauses one rollout, or the automatic rollouts of a cluster.

use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosOperation, names};
use ichor_gitops::tracking::TrackingDecision;
use ichor_text::printable;
use ichor_text::shell::Command;
use serde_json::json;

use crate::cli::{Output, PauseArgs, Target};
use crate::commands::outcome::Shown;
use crate::error::{Error, exit};
use crate::io::{Env, Io};
use crate::resources::{self, is_active_rollout, name_of};
use crate::session::Session;
use crate::write::flow::Call;
use crate::write::gather::Gathered;
use crate::write::plan::Action;
use crate::write::words::{Words, words};
use crate::{interrupt, output};

/// Pauses the target. Repeating the command changes nothing.
pub async fn run(
    session: &Session,
    args: &PauseArgs,
    output: Option<Output>,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(output, &output::CHANGES, "pause")?;
    let target = match &args.target {
        Target::Work(name) => {
            let operation = resources::operation(session, name).await.map_err(|error| {
                if error.is_not_found() {
                    no_operation(session, name)
                } else {
                    error
                }
            })?;
            require_rollout(session, &operation, "pause")?;
            let patch = json!({"metadata": {"annotations": {names::PAUSE: "true"}}});
            resources::patch(session, &operation, patch).await?;
            let line = format!("talosoperation.{} {name:?} paused", names::GROUP);
            output::changed(session, output, "pause", &operation, &line, io).await?;
            name.clone()
        }
        Target::Patch(_) => {
            return Err(Error::Usage(
                "pause takes a TalosOperation or tcl/NAME, not a TalosConfigPatch".to_owned(),
            ));
        }
        Target::Cluster(name) => {
            let cluster = resources::cluster(session, name).await?;
            let route = route(session, &cluster, Action::Pause, args.override_, env).await?;
            let code = set_paused(session, &cluster, Action::Pause, route, output, env, io).await?;
            if code != exit::DONE {
                return Ok(code);
            }
            warn_of_requested_rollouts(session, name, io).await;
            format!("tcl/{name}")
        }
    };
    let flag = if args.override_ { "--override" } else { "" };
    let resume = session.suggest("kubectl ichor resume", &target, flag);
    io.note(&format!(
        "A machine that is already restarting is not interrupted. To continue:\n  {resume}"
    ));
    Ok(exit::DONE)
}

fn no_operation(session: &Session, name: &str) -> Error {
    Error::NotFound {
        what: format!("TalosOperation {name}"),
        namespace: session.namespace.clone(),
        hint: Some(format!(
            "For a TalosCluster, use tcl/NAME. To list the operations:\n  kubectl get talosoperations{}",
            session.given.at(&session.namespace)
        )),
    }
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
        let cancel = session.suggest("kubectl delete talosoperation", name, "");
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
    env: &Env,
) -> Result<Route, Error> {
    let (name, paused) = (name_of(&cluster.metadata), action == Action::Pause);
    // A repeated override opens a pull request that failed earlier.
    if cluster.rollout().paused == paused && !overridden {
        return Ok(Route::Direct);
    }
    let tracking = Box::pin(Gathered::read(session, env, action, name, false))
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
        session.given.at(&session.namespace)
    )))
}

/// Sets `spec.rollout.paused`, prints the result and returns the exit code.
pub(super) async fn set_paused(
    session: &Session,
    cluster: &TalosCluster,
    action: Action,
    route: Route,
    output: Option<Output>,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (name, paused) = (name_of(&cluster.metadata), action == Action::Pause);
    if route == Route::Override {
        let shown = Shown {
            action,
            output,
            fingerprint_only: false,
            silent: true,
            dry_run: false,
        };
        let mut call = Call {
            now: false,
            summary: "",
            session,
            env,
            action,
            name,
            content: None,
            joining: None,
            versions: &[],
            base: None,
            override_asked: true,
            dry_run: false,
            interactive: io.is_interactive(),
        };
        let ended =
            Box::pin(shown.perform(&mut call, io, std::pin::pin!(interrupt::pressed()))).await?;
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
    output::changed(session, output, command, cluster, &line, io).await?;
    Ok(exit::DONE)
}

async fn warn_of_requested_rollouts(session: &Session, cluster: &str, io: &mut Io<'_>) {
    let operations = resources::operations(session, Some(&session.namespace)).await;
    for operation in operations.iter().flatten() {
        if is_active_rollout(operation)
            && operation.spec.cluster_ref.name == cluster
            && operation.phase() != OperationPhase::Paused
            && !operation.is_automatic()
        {
            let name = name_of(&operation.metadata);
            let pause = session.suggest("kubectl ichor pause", name, "");
            io.note(&format!("Warning: {name} continues, because a user requested it. To pause it too:\n  {pause}"));
        }
    }
}
