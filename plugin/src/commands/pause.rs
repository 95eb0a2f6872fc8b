//! `kubectl ichor pause`: pauses one rollout, or the automatic rollouts of a cluster.

use clap::Args;
use ichor_api::operation::OperationPhase;
use ichor_api::start::Start;
use ichor_api::{TalosCluster, TalosOperation, names};
use ichor_diagnosis::change::Change;
use serde_json::json;

use crate::actions::audit;
use crate::actions::changes::{self, Filter};
use crate::actions::pause::{require_rollout, route, set_paused};
use crate::args::cluster::OfFlag;
use crate::args::write::{OverrideFlag, WriteFlags};
use crate::args::{complete, examples, parse};
use crate::client::access;
use crate::client::kinds;
use crate::client::resources::{self, is_active_rollout, name_of};
use crate::client::session::Session;
use crate::client::target::Found;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;

/// Pause one rollout, or the automatic rollouts of a cluster
///
/// With tcl/NAME, pauses the automatic rollouts of that cluster, which requires --override if Git manages it. With
/// --of NAME, pauses only the cluster's one unfinished rollout.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("pause reboot-demo-x7k2p", "pause tcl/demo"))]
#[command(mut_arg("of", |of| of.conflicts_with("target")))]
pub struct PauseArgs {
    /// A TalosOperation, one of its machines, or a TalosCluster. Optional if only one rollout is unfinished
    #[arg(value_name = "NAME", value_parser = parse::named(kinds::STATUS), add = complete::with_rollouts(kinds::CLUSTER, kinds::PAUSE))]
    pub target: Option<kinds::Named>,
    #[command(flatten)]
    pub scope: OfFlag,
    #[command(flatten)]
    pub git: OverrideFlag,
    #[command(flatten)]
    pub write: WriteFlags,
}

/// Pauses the target. Repeating the command changes nothing.
pub async fn run(session: &Session, args: &PauseArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let target = match Filter::named(session, args.target.as_ref(), args.scope.of.as_deref())
        .await?
    {
        Filter::Object(Found::Cluster(cluster)) => {
            let name = name_of(&cluster.metadata);
            let route = route(session, &cluster, true, session.overridden).await?;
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
            let code = set_paused(session, &cluster, true, route, io).await?;
            if code != exit::DONE {
                return Ok(code);
            }
            io.note("These continue: settings that restart nothing, the undo of a damaging patch, joins, removals, backups and operations that a user requests.");
            rollouts.retain(|o| o.phase() != OperationPhase::Paused && !o.is_automatic());
            for name in rollouts.iter().map(|o| name_of(&o.metadata)) {
                let warning = format!(
                    "Warning: {name} continues, because a user requested it. To pause it too:"
                );
                io.hint(warning, ichor("pause", name));
            }
            format!("tcl/{name}")
        }
        filter => {
            let operation = rollout(session, filter).await?;
            let name = name_of(&operation.metadata);
            require_rollout(&operation, "pause")?;
            let mut patch = json!({"metadata": {"annotations": {names::PAUSE: "true"}}});
            if operation.annotation(names::START).is_some() {
                patch["metadata"]["annotations"][names::START] = json!(null);
            }
            resources::patch(session, &operation, patch).await?;
            let line = format!("talosoperation.{} {name:?} paused", names::GROUP);
            audit::done(session, "pause", &operation, &line, io).await?;
            name.to_owned()
        }
    };
    if session.is_dry() {
        return Ok(exit::DONE);
    }
    let flag = if session.overridden { "--override" } else { "" };
    io.hint(
        "A machine that is already restarting is not interrupted. To continue:",
        ichor("resume", &target).words(flag),
    );
    Ok(exit::DONE)
}

/// The named operation, or else the only rollout of the named machine or of the namespace.
async fn rollout(session: &Session, filter: Filter) -> Result<TalosOperation, Error> {
    if let Filter::Object(Found::Operation(operation)) = filter {
        return Ok(*operation);
    }
    let objects = changes::read(session).await?;
    let mut all = filter.select(session, &objects);
    let is_rollout = |change: &Change<'_>| change.operation.is_some_and(is_active_rollout);
    changes::prefer(&mut all, is_rollout);
    changes::prefer(&mut all, |change| !change.record.is_patch());
    let change = changes::only(session, "pause", all, |c| {
        is_rollout(c) || c.record.is_patch()
    })
    .await?;
    let refuse = || filter.refuse_patch(session, "pause", &change, &objects);
    change.operation.cloned().ok_or_else(refuse)
}

/// Stops the changes that were started during an earlier pause, which this pause does not edit.
async fn end_starts(
    session: &Session,
    cluster: &TalosCluster,
    operations: &[TalosOperation],
) -> Result<(), Error> {
    let started = operations
        .iter()
        .filter(|o| o.is_automatic() && o.annotation(names::START).is_some());
    for operation in started.clone() {
        let name = name_of(&operation.metadata);
        access::preflight(session, "talosoperations", name, &["patch"]).await?;
    }
    if cluster.annotation(names::START).is_some() {
        resources::patch(session, cluster, Start::patch(None)).await?;
    }
    for operation in started {
        resources::patch(session, operation, Start::patch(None)).await?;
    }
    Ok(())
}
