//! The parts of plans that depend on all Nodes, with or without a TalosMachine.

use ichor_api::TalosCluster;
use ichor_rules::nodes::NodeSummary;
use ichor_rules::verdict::{Check, Rule};
use ichor_text::abridged;

use crate::client::session::Session;

/// The Nodes of `cluster`, unless they are remote or the user cannot list them.
pub async fn read(session: &Session, cluster: Option<&TalosCluster>) -> Option<Vec<NodeSummary>> {
    cluster.filter(|cluster| cluster.is_local())?;
    Box::pin(session.reader().select(None, NodeSummary::of))
        .await
        .ok()
}

/// Warns if `own` is the only one of several Nodes that accepts pods.
pub fn last_node(nodes: &[NodeSummary], own: &str) -> Option<Check> {
    let (open, closed): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.accepts_pods());
    let describe = |node: &&NodeSummary| {
        let state = node.is_ready.then(|| node.schedulable.as_str());
        format!("{} ({})", node.name, state.unwrap_or("NotReady"))
    };
    let others: Vec<_> = closed.iter().map(describe).collect();
    (matches!(open[..], [only] if only.name == own) && !others.is_empty()).then(|| {
        let message = format!("Warning: evicted pods stay Pending until {own} returns, because no other Node accepts pods: {}", abridged(&others, 5));
        Check::proceed(Rule::LastWorker, Some((1, 0)), message)
    })
}
