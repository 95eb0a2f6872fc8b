//! Describes machines that were removed.

use ichor_api::TalosCluster;
use ichor_api::cluster::{RemovalOutcome, RemovalRecord};
use ichor_diagnosis::Given;
use ichor_diagnosis::age::Clock;
use ichor_text::printable;

use crate::client::resources::{self, namespace_of};
use crate::client::session::Session;

/// Describes when and how a removal ended.
fn sentence(record: &RemovalRecord, clock: Clock) -> String {
    let by = record.requested_by.as_ref();
    let by = by.map_or_else(String::new, |user| {
        format!(" requested by {}", printable(user))
    });
    let ago = clock.ago(&record.finished_at);
    let meaning = match record.outcome {
        RemovalOutcome::NotSeenAgain => {
            " The machine was reset and has not come back online. Power it on to reuse it."
        }
        RemovalOutcome::TakenBack => " The removal was canceled.",
        RemovalOutcome::Wiped | RemovalOutcome::NotWiped | RemovalOutcome::Unknown => "",
    };
    let outcome = record.outcome.as_str();
    format!("The removal{by} ended {ago} with the outcome {outcome}.{meaning}")
}

/// The most recent removal of `machine` in any of the `clusters`.
pub fn last_removal<'c>(clusters: &'c [TalosCluster], machine: &str) -> Option<&'c RemovalRecord> {
    let statuses = clusters.iter().flat_map(|cluster| &cluster.status);
    statuses
        .flat_map(|status| &status.removals)
        .filter(|record| record.machine == machine)
        .min_by_key(|record| std::cmp::Reverse(record.finished_at.0))
}

/// Describes the leftovers of a removed machine, or how its removal ended.
pub(crate) async fn became(session: &Session, name: &str) -> Option<String> {
    let clusters = resources::clusters(session, Some(&session.namespace), None).await;
    let clusters = clusters.ok()?;
    let left = clusters
        .iter()
        .find_map(|cluster| leftover(cluster, name, &session.given));
    left.or_else(|| Some(sentence(last_removal(&clusters, name)?, session.clock())))
}

/// Describes the leftovers of `machine` that the cluster's status lists.
pub fn leftover(cluster: &TalosCluster, machine: &str, given: &Given) -> Option<String> {
    let status = cluster.status.as_ref()?;
    let here = given.at(namespace_of(&cluster.metadata));
    let state = if status.not_wiped.iter().any(|left| left.machine == machine) {
        format!("{machine} was removed WITHOUT being wiped")
    } else {
        let mut abandoned = status.abandoned.iter();
        abandoned.find(|left| left.machine == machine)?;
        format!("The removal of {machine} was abandoned because its finalizer was removed")
    };
    Some(format!(
        "{state}. For next steps:\n  kubectl ichor why{here}"
    ))
}
