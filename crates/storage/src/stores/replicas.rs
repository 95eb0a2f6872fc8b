//! Finds the healthy replicas of Longhorn volumes.

use std::collections::BTreeSet;

use ichor_k8s::reader::{DirectReader, ForeignKind, ReadError};
use serde_json::Value;

use super::{Store, text};

const SETTINGS: ForeignKind = ForeignKind {
    group: "longhorn.io",
    version: "v1beta2",
    plural: "settings",
    kind: "Setting",
};

pub(super) fn is_healthy(replica: &Value) -> bool {
    !text(replica, "/spec/healthyAt").is_empty() && text(replica, "/spec/failedAt").is_empty()
}

/// The Node of each replica of `volume`, and whether that replica is healthy.
pub(super) fn copies<'r>(
    replicas: &'r [Value],
    volume: &str,
) -> impl Iterator<Item = (&'r str, bool)> {
    let own = replicas
        .iter()
        .filter(move |r| text(r, "/spec/volumeName") == volume);
    own.map(|replica| (text(replica, "/spec/nodeID"), is_healthy(replica)))
}

/// The volumes for which Longhorn blocks the drain of `node`, because their last healthy replica is there.
pub async fn drain_blockers(reader: &DirectReader, node: &str) -> Result<Vec<String>, ReadError> {
    let settings = reader.list_foreign(&SETTINGS).await?;
    let policy = settings
        .iter()
        .find(|s| text(s, "/metadata/name") == "node-drain-policy");
    // With every policy but the default, Longhorn stops or moves such a replica.
    if policy.is_some_and(|policy| policy["value"] != "block-if-contains-last-replica") {
        return Ok(Vec::new());
    }
    let replicas = reader.list_foreign(&Store::Longhorn.kind()).await?;
    let volumes = |is_here: bool| -> BTreeSet<_> {
        let healthy = replicas
            .iter()
            .filter(|r| is_healthy(r) && (text(r, "/spec/nodeID") == node) == is_here);
        healthy
            .map(|replica| text(replica, "/spec/volumeName").to_owned())
            .collect()
    };
    Ok(Vec::from_iter(&volumes(true) - &volumes(false)))
}
