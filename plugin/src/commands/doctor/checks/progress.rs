//! Whether the agent acts on changes. A leader whose watches have stalled still renews its Lease
//! and updates the objects that it already knows, so only new work reveals it.

use ichor_api::conditions::{JOINING, READY, REMOVAL};
use ichor_diagnosis::age::Clock;

use super::{Check, Found, RESTART, is_recent, starting, title_of, wrong};

/// Seconds within which a working agent reports on a new object or a deletion.
const REACTION: i64 = 60;

/// The oldest change that the agent has not acted on, if there is one.
pub(super) fn check(found: &Found, clock: Clock) -> Option<Check> {
    const NAME: &str = "reconciliation";
    let clusters = found.clusters().filter(|c| c.status.is_none());
    let machines = found.machines().filter(|m| m.condition(READY).is_none());
    let others = found.evidence.without_status.iter();
    let created = clusters
        .map(|c| ("TalosCluster", &c.metadata))
        .chain(machines.map(|m| ("TalosMachine", &m.metadata)))
        .chain(others.map(|(kind, meta)| (*kind, meta)))
        .filter(|(_, meta)| meta.deletion_timestamp.is_none())
        .filter_map(|(kind, meta)| {
            Some((meta.creation_timestamp.as_ref()?, "created", kind, meta))
        });
    let deleted = found
        .machines()
        .filter(|m| m.has_finalizer() && m.condition(REMOVAL).is_none())
        // The agent delays the removal of a machine that is still joining.
        .filter(|m| m.condition(JOINING).is_none())
        .filter_map(|m| {
            let at = m.metadata.deletion_timestamp.as_ref()?;
            Some((at, "deleted", "TalosMachine", &m.metadata))
        });
    let (at, change, kind, meta) = created.chain(deleted).min_by_key(|(at, ..)| *at)?;
    let (object, ago) = (title_of(kind, meta), clock.ago(at));
    let message = format!("the agent has not acted on {object}, {change} {ago}");
    Some(if is_recent(Some(at), REACTION, clock) {
        starting(NAME, message)
    } else {
        wrong(NAME, message, found.kubectl(RESTART))
    })
}
