//! Whether the agent acts on changes. A leader whose watches have stalled still renews its Lease
//! and updates the objects that it already knows, so only new work reveals it.

use ichor_api::conditions::{JOINING, READY, REMOVAL};
use ichor_diagnosis::age::Clock;

use super::{Check, Found, RESTART, is_recent, starting, wrong};
use crate::client::resources::{name_of, namespace_of};

/// Seconds within which a working agent reports on a new object or a deletion.
const REACTION: i64 = 60;

/// The oldest change that the agent has not acted on, if there is one.
pub(super) fn check(found: &Found, clock: Clock) -> Option<Check> {
    const NAME: &str = "reconciliation";
    let machines = || found.machines.iter().flatten().flatten();
    let clusters = found.clusters.iter().flatten().flatten();
    let created = clusters
        .filter(|c| c.status.is_none())
        .map(|c| ("TalosCluster", &c.metadata))
        .chain(
            machines()
                .filter(|m| m.condition(READY).is_none())
                .map(|m| ("TalosMachine", &m.metadata)),
        )
        .chain(
            found
                .evidence
                .without_status
                .iter()
                .map(|(kind, meta)| (*kind, meta)),
        )
        .filter(|(_, meta)| meta.deletion_timestamp.is_none())
        .filter_map(|(kind, meta)| {
            Some((meta.creation_timestamp.as_ref()?, "created", kind, meta))
        });
    let deleted = machines()
        .filter(|m| m.has_finalizer() && m.condition(REMOVAL).is_none())
        // The agent delays the removal of a machine that is still joining.
        .filter(|m| m.condition(JOINING).is_none())
        .filter_map(|m| {
            Some((
                m.metadata.deletion_timestamp.as_ref()?,
                "deleted",
                "TalosMachine",
                &m.metadata,
            ))
        });
    let (at, change, kind, meta) = created.chain(deleted).min_by_key(|(at, ..)| *at)?;
    let (name, namespace, ago) = (name_of(meta), namespace_of(meta), clock.ago(at));
    let message =
        format!("the agent has not acted on {kind} {name} in {namespace}, {change} {ago}");
    Some(if is_recent(Some(at), REACTION, clock) {
        starting(NAME, message)
    } else {
        wrong(NAME, message, found.kubectl(RESTART))
    })
}
