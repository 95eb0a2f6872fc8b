//! Waits for replicated storage to recover between machines.

use std::collections::BTreeSet;

use crate::engine::Blocked;
use ichor_api::conditions::RolloutReason::{StorageRecovering, StorageUnknown};
use ichor_api::names::SKIP_STORAGE_WAIT;
use ichor_api::{TalosCluster, TalosOperation};
use ichor_k8s::DirectReader;
use ichor_storage::{Recovery, Unrecovered};
use ichor_text::printable;
use ichor_text::shell::Command;
use kube::{Client, ResourceExt as _};

/// One reading of Longhorn, Ceph and Mayastor.
pub struct Storage {
    /// The Nodes that hold data, or `None` if any Node may.
    nodes: Option<BTreeSet<String>>,
    closed: Option<Blocked>,
}

impl Storage {
    /// Ignores the problems that are confined to the Node `repaired`.
    pub async fn read(
        managed: &Client,
        cluster: &TalosCluster,
        operation: Option<&TalosOperation>,
        repaired: Option<&str>,
    ) -> Self {
        let recovery = Recovery::read(&DirectReader::new(managed.clone())).await;
        let recovery = recovery.unwrap_or_else(|error| Recovery::unknown(&error));
        let is_waived = cluster.consents(SKIP_STORAGE_WAIT)
            || operation.is_some_and(|o| o.annotation(SKIP_STORAGE_WAIT) == Some("true"));
        let is_known = !recovery
            .problems
            .iter()
            .any(|p| matches!(p, Unrecovered::Unknown(_)));
        let problem = recovery.first_problem(repaired).filter(|_| !is_waived);
        Self {
            closed: problem.map(|problem| describe(problem, cluster, operation)),
            nodes: is_known.then_some(recovery.nodes),
        }
    }

    pub fn recovered(&self) -> Result<(), Blocked> {
        self.closed.clone().map_or(Ok(()), Err)
    }

    /// Whether the Node may hold replicated data. Waiving the wait does not change this.
    pub fn holds_data(&self, node: &str) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| nodes.contains(node))
    }
}

fn describe(
    problem: &Unrecovered,
    cluster: &TalosCluster,
    operation: Option<&TalosOperation>,
) -> Blocked {
    let (reason, result, cause) = match problem {
        Unrecovered::Degraded(cause) => (
            StorageRecovering,
            "waiting for replicated storage to recover",
            cause,
        ),
        Unrecovered::Unknown(cause) => (
            StorageUnknown,
            "waiting because the state of replicated storage is unknown",
            cause,
        ),
    };
    let (resource, name) =
        operation.map_or_else(|| ("tcl", cluster.name_any()), |o| ("top", o.name_any()));
    let waive = Command::new("kubectl annotate")
        .object(resource, name)
        .namespace(cluster.namespace().unwrap_or_default())
        .arg(format_args!("{SKIP_STORAGE_WAIT}=true"));
    let cause = printable(cause);
    Blocked::new(
        reason,
        format!("{result}: {cause}. To continue although volumes may go offline: {waive}"),
    )
}
