//! `kubectl ichor pause`: pauses one rollout, or the automatic rollouts of a cluster.

use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosOperation, names};
use ichor_gitops::tracking::{ARGOCD_NAMESPACE, Subject, TrackingDecision, track};
use ichor_text::printable;
use ichor_text::shell::Command;
use serde_json::json;

use crate::cli::{Output, PauseArgs, Target};
use crate::error::{Error, exit};
use crate::io::{Env, Io};
use crate::output;
use crate::resources::{self, is_active_rollout, name_of};
use crate::session::Session;
use crate::write::gather::ARGOCD_VARIABLE;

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
            let action = set_paused(session, &cluster, true, args.override_, env, io).await?;
            let line = format!("Automatic rollouts of TalosCluster {name} are paused.");
            output::changed(session, output, &action, &cluster, &line, io).await?;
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

/// Sets `spec.rollout.paused`, and returns the action for the audit record.
///
/// Admission accepts any write from a user with the verb `override`, so the plugin itself requires
/// `--override` before it changes an object that Git may manage.
pub(super) async fn set_paused(
    session: &Session,
    cluster: &TalosCluster,
    paused: bool,
    overridden: bool,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<String, Error> {
    let verb = if paused { "pause" } else { "resume" };
    if cluster.rollout().paused == paused {
        return Ok(verb.to_owned());
    }
    let name = name_of(&cluster.metadata);
    let argocd = env.get(ARGOCD_VARIABLE).unwrap_or(ARGOCD_NAMESPACE);
    let tracking = track(&session.reader(), &Subject::of(cluster), argocd).await;
    let is_unmanaged = matches!(&tracking, TrackingDecision::Known(by) if !by.is_managed());
    if !is_unmanaged && !overridden {
        let command = Command::new("kubectl ichor")
            .words(verb)
            .arg(format_args!("tcl/{name}"))
            .words("--override");
        return Err(Error::Refused(format!(
            "cannot {verb} TalosCluster {name} ({}).\nSet spec.rollout.paused to {paused} in Git. Or change only the cluster, which requires the RBAC verb override:\n  {command}{}",
            printable(&tracking.to_string()),
            session.given.at(&session.namespace)
        )));
    }
    let patch = json!({"spec": {"rollout": {"paused": paused.then_some(true)}}});
    if resources::patch(session, cluster, patch)
        .await?
        .rollout()
        .paused
        != paused
    {
        return Err(Error::Failed {
            what: format!(
                "failed to {verb} TalosCluster {name}: the API server did not store spec.rollout.paused"
            ),
            next: format!(
                "Check that the CRDs are current:\n  kubectl ichor doctor{}",
                session.given.flags()
            ),
        });
    }
    if is_unmanaged {
        return Ok(verb.to_owned());
    }
    io.note(&format!("Warning: Git was not changed, so a sync can revert this. Set spec.rollout.paused to {paused} in Git too."));
    Ok(format!("{verb}-override"))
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
