//! Pauses and resumes the automatic rollouts of a cluster.

use ichor_api::{TalosCluster, TalosOperation};
use ichor_gitops::tracking::TrackingDecision;
use ichor_text::printable;
use serde_json::json;

use crate::actions::audit;
use crate::actions::write::Call;
use crate::actions::write::flow::GatedWrite;
use crate::actions::write::gather::Gathered;
use crate::actions::write::words::{Words, words};
use crate::client::resources::{self, is_active_rollout, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;

/// Fails unless `operation` is an unfinished rollout.
pub fn require_rollout(operation: &TalosOperation, verb: &str) -> Result<(), Error> {
    if is_active_rollout(operation) {
        return Ok(());
    }
    let name = name_of(&operation.metadata);
    let failed = |cause| Error::failed(format!("cannot {verb} TalosOperation {name}: {cause}"));
    if operation.phase().is_over() || operation.is_being_deleted() {
        return Err(failed("it has ended or was canceled"));
    }
    Err(failed("it is not a rollout of several machines")
        .hint("To cancel it:", ichor("cancel", name)))
}

/// How `spec.rollout.paused` is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// To the cluster alone, if the value differs.
    Direct,
    /// To the cluster, and then to Git.
    Override,
}

/// Admission accepts any write from a user with the verb `override`, so the plugin itself requires
/// `--override` before it changes an object that Git may manage.
pub async fn route(
    session: &Session,
    cluster: &TalosCluster,
    paused: bool,
    overridden: bool,
) -> Result<Route, Error> {
    let (name, call) = (name_of(&cluster.metadata), Call::SetPaused(paused));
    // A repeated override opens a pull request that failed earlier.
    if cluster.rollout().paused == paused && !overridden {
        return Ok(Route::Direct);
    }
    let tracking = Box::pin(Gathered::read(session, call.action(), name, false))
        .await?
        .tracking;
    if matches!(&tracking, TrackingDecision::Known(by) if !by.is_managed()) {
        return Ok(Route::Direct);
    }
    if overridden {
        GatedWrite::new(session, call, name).preflight().await?;
        return Ok(Route::Override);
    }
    let verb = words(call.action()).command;
    let command = ichor(verb, format_args!("tcl/{name}")).words("--override");
    Err(Error::refused(format!("cannot {verb} TalosCluster {name} ({}).", printable(&tracking.to_string()))).hint(format!("Set spec.rollout.paused to {paused} in Git. Or change the cluster now and open a pull request, which requires the RBAC verb override:"), command))
}

/// Sets `spec.rollout.paused`, prints the result and returns the exit code.
pub async fn set_paused(
    session: &Session,
    cluster: &TalosCluster,
    paused: bool,
    route: Route,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (name, call) = (name_of(&cluster.metadata), Call::SetPaused(paused));
    if route == Route::Override {
        let ended = GatedWrite::new(&session.with_consent(), call, name)
            .perform(io)
            .await?;
        // These commands succeed once the cluster has the value, whatever happens in Git.
        return Ok(ended.written.map_or(ended.code, |_| exit::DONE));
    }
    let Words { command, done, .. } = words(call.action());
    let patch = json!({"spec": {"rollout": {"paused": paused.then_some(true)}}});
    if cluster.rollout().paused != paused {
        resources::patch(session, cluster, patch).await?;
    }
    let line = format!("Automatic rollouts of TalosCluster {name} are {done}.");
    audit::done(session, command, cluster, &line, io).await?;
    Ok(exit::DONE)
}
