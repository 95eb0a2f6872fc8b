//! The steps that `rollback` and `undo` share: warnings, and `--ignore-checks`.

use std::time::Duration;

use ichor_api::names::START;
use ichor_api::start::Start;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};

use crate::actions::start;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::plan::selection::Selection;
use crate::plan::snapshot::Snapshot;
use crate::plan::{gather, rollout};
use crate::ui::error::Error;
use crate::ui::io::Io;
use crate::view::render;
use crate::watch::wait;
use ichor_api::operation::{RollbackOperation, TalosOperationSpec};

/// How many machines an operation can name.
pub const MOST_NAMES: usize = 256;

/// The request to roll back `machines` of `cluster`.
pub fn rollback_spec(
    cluster: &str,
    selection: Selection<'_>,
    machines: &[TalosMachine],
) -> TalosOperationSpec {
    let (mut spec, target) = (TalosOperationSpec::default(), selection.target(machines));
    cluster.clone_into(&mut spec.cluster_ref.name);
    spec.rollback = Some(RollbackOperation { target });
    spec
}

pub enum Ignored {
    None,
    Checks(Vec<String>),
    /// The agent does not repeat the passing checks of an idle cluster.
    Unevaluated,
}

impl Ignored {
    /// Adds the marker to a `request` that is only assessed.
    fn preview(&self, session: &Session, cluster: &TalosCluster, request: &mut TalosOperation) {
        if let Self::Checks(digests) = self {
            request.metadata.uid = Some(String::new());
            let marker = serde_json::json!(marker(session, cluster, request, digests.clone()));
            request.metadata.annotations = Some([(START.to_owned(), marker.to_string())].into());
        }
    }
}

fn marker(
    session: &Session,
    cluster: &TalosCluster,
    rollback: &TalosOperation,
    checks: Vec<String>,
) -> Start {
    let now = session.clock().now;
    let mut marker = Start::new(&rollback.metadata, cluster, now, start::LIFETIME);
    marker.ignored_checks = checks;
    marker
}

/// Lists the health checks that `--ignore-checks` passes.
pub async fn ignored_checks(
    session: &Session,
    cluster: &TalosCluster,
    is_asked: bool,
    io: &mut Io<'_>,
) -> Result<Ignored, Error> {
    if !is_asked || cluster.rollout().health_checks.is_empty() {
        return Ok(Ignored::None);
    }
    start::require(session, "talosoperations", "").await?;
    let (digests, lines) = start::failing_checks(cluster);
    if digests.is_empty() {
        io.out_lines(["The health checks that fail when the rollback begins are ignored."]);
        return Ok(Ignored::Unevaluated);
    }
    io.out_lines(lines);
    Ok(Ignored::Checks(digests))
}

/// The marker names the operation's UID, so it needs a write of its own.
pub async fn ignore(
    session: &Session,
    cluster: &TalosCluster,
    rollback: &TalosOperation,
    ignored: &Ignored,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let checks = match ignored {
        Ignored::None => return Ok(()),
        Ignored::Checks(digests) => digests.clone(),
        Ignored::Unevaluated => {
            let (digests, lines) = start::failing_checks(&evaluated(session, rollback).await?);
            io.out_lines(lines);
            digests
        }
    };
    crate::actions::start::check_unpaused(rollback)?;
    let marker = marker(session, cluster, rollback, checks);
    let stored = resources::patch(session, rollback, Start::patch(Some(&marker))).await;
    stored.map(drop).map_err(|error| {
        Error::failed(format!(
            "the rollback was requested, but may still wait for the health checks: {error}"
        ))
        .note("Run the command again.")
    })
}

/// The cluster, once the agent has evaluated its checks for `rollback` or has begun without waiting.
async fn evaluated(session: &Session, rollback: &TalosOperation) -> Result<TalosCluster, Error> {
    let read = || resources::cluster(session, &rollback.spec.cluster_ref.name);
    let check = async || {
        let cluster = read().await?;
        let checked_at = cluster
            .health_check_status()
            .and_then(|s| s.checked_at.clone());
        let current = resources::operation(session, name_of(&rollback.metadata)).await?;
        let has_begun = current.status.is_some_and(|s| s.started_at.is_some());
        Ok((checked_at >= rollback.metadata.creation_timestamp || has_begun).then_some(cluster))
    };
    match wait::until(Duration::from_secs(1), Duration::from_secs(45), check).await? {
        Some(cluster) => Ok(cluster),
        None => read().await,
    }
}

/// Warns of the downtime, and of everything that would block the rollback `request`.
pub async fn warn_of_waits(
    session: &Session,
    mut request: TalosOperation,
    (cluster, machines): (&TalosCluster, &[TalosMachine]),
    (ignored, canceled): (&Ignored, &[TalosOperation]),
    io: &mut Io<'_>,
) {
    ignored.preview(session, cluster, &mut request);
    let plans = async {
        let mut snapshot = Snapshot::read(session, name_of(&cluster.metadata)).await?;
        let is_canceled =
            |o: &TalosOperation| canceled.iter().any(|c| c.metadata.uid == o.metadata.uid);
        snapshot.operations.retain(|o| !is_canceled(o));
        rollout::plans(session, &snapshot, machines, &request).await
    };
    let Ok(mut plans) = tokio::time::timeout(gather::PATIENCE, Box::pin(plans)).await else {
        return io.note("Not checked: downtime and what may block the rollback, for lack of time");
    };
    // An upgrade that is about to be canceled releases the lock.
    let mut entries = canceled.iter().flat_map(TalosOperation::entries);
    if entries.any(|entry| entry.started_at.is_some() && !entry.phase.is_over()) {
        for plan in plans.iter_mut().flatten() {
            plan.checks
                .retain(|check| check.rule != ichor_rules::Rule::Lock);
        }
    }
    let downtime = plans.iter().flatten().filter_map(|p| p.downtime.clone());
    for line in downtime.chain(render::warnings("rollback", plans.as_deref())) {
        io.note(&line);
    }
}
