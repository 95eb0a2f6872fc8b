//! Reads replicated storage, and adds what a reboot or shutdown means for the volumes to its plan.

use std::time::Duration;

use ichor_api::operation::NodeAction;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_diagnosis::advice::Advice;
use ichor_fleet::Live;
use ichor_fleet::storage::{for_single, is_awaited_by};
use ichor_rollout::{Fact, Machine, Wait};
use ichor_rules::{Check, Rule, Verdict};
use ichor_storage::{Problem, Recovery};
use ichor_text::abridged;

use super::Plan;
use super::snapshot::Snapshot;
use crate::client::session::Session;
use crate::ui::error::{Error, ichor};

/// A shutdown on battery power must not wait for a warning.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The flag that skips the wait.
pub const WAIVER: &str = "--wait-for-storage=false";

/// Adds the volumes that go offline and, for a request for one machine, the wait for storage.
pub async fn add_to(
    plan: &mut Plan,
    session: &Session,
    snapshot: &Snapshot,
    machine: &TalosMachine,
    request: &TalosOperation,
) {
    let Some(cluster) = snapshot.cluster.as_ref().filter(|c| c.is_local()) else {
        return;
    };
    let (waits, is_single) = (is_awaited_by(request), request.spec.node.is_some());
    let read = snapshot.storage(session, cluster);
    let read = if is_single && !waits {
        tokio::time::timeout(TIMEOUT, read).await.ok()
    } else {
        Some(read.await)
    };
    let Some(Ok(stores)) = read else {
        plan.unseen
            .extend(waits.then(|| snapshot.unchecked(Fact::Storage)));
        return;
    };
    let facts = Machine::reported(machine);
    let node = facts.node.as_deref().unwrap_or_default();
    if let Some(claims) = stores.sole_copies.get(node) {
        plan.warnings.push(format!(
            "these volumes are only on {}, and are offline until it returns: {}",
            plan.machine,
            abridged(&claims.iter().cloned().collect::<Vec<_>>(), 5)
        ));
    }
    if !is_single {
        return;
    }
    plan.warnings
        .extend(stores.warnings.iter().map(ToString::to_string));
    let failing = async { Live::reported_checks(cluster, session.clock().now).unwrap_or_default() };
    let cause = match for_single(stores.clone(), cluster, request, &facts, failing).await {
        Some(Wait::HealthCheck(check)) => check.stored.message,
        Some(Wait::Storage(problem)) => problem.cause,
        _ => {
            let problems = stores.endangered_by(node);
            if !problems.is_empty() {
                let causes = Problem::list(&problems);
                plan.warnings
                    .push(format!("volumes may go offline, because {causes}"));
            }
            return;
        }
    };
    let (verb, flags) = match plan.action {
        Some(NodeAction::Shutdown) => ("shutdown", "--wait-for-storage -w"),
        _ => ("reboot", "--queue"),
    };
    let text = format!("To queue the {verb}, which starts when the storage has recovered:");
    let queue = ichor(verb, &plan.machine).words(flags);
    let check = Check::new(Rule::Storage, Verdict::Wait, cause);
    plan.add_wait(check, Advice::run(text, queue, &session.here()));
}

/// The storage of `cluster`, before any waiver.
pub async fn read(session: &Session, cluster: &TalosCluster) -> Result<Recovery, Unchecked> {
    if !cluster.is_local() {
        return Err(Unchecked::Remote);
    }
    let read = Box::pin(Recovery::for_plan(&session.reader())).await;
    let mut stores = read.map_err(|error| Unchecked::Read(Box::new(error.into())))?;
    stores.declare(cluster);
    Ok(stores)
}

/// Why a plan lacks the state of the storage.
#[derive(Debug, thiserror::Error)]
pub enum Unchecked {
    /// The plugin has no credentials for that cluster.
    #[error("replicated storage, which is in the remote cluster")]
    Remote,
    /// A list has failed.
    #[error("replicated storage: {0}")]
    Read(Box<Error>),
}

/// One line for each risk that no wait covers.
pub fn warnings(recovery: &Recovery) -> impl Iterator<Item = String> {
    recovery
        .warnings
        .iter()
        .map(|warning| format!("Warning: {warning}."))
}
