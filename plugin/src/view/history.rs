//! Renders `history`: the finished removals.

use ichor_api::TalosCluster;
use ichor_api::cluster::{RemovalOutcome, RemovalRecord};
use ichor_rules::text::printable;
use serde::Serialize;

use crate::age::{Clock, human, seconds_between};
use crate::resources::{name_of, namespace_of};
use crate::table::Table;

/// A removal, and whose it was.
#[derive(Debug, Serialize)]
pub struct Removal<'c> {
    namespace: &'c str,
    cluster: &'c str,
    #[serde(flatten)]
    record: &'c RemovalRecord,
}

impl Removal<'_> {
    /// The machine that it was of.
    pub fn machine(&self) -> &str {
        &self.record.machine
    }

    /// How the removal ended.
    pub fn outcome(&self) -> RemovalOutcome {
        self.record.outcome
    }

    /// Describes when and how the removal ended.
    pub fn sentence(&self, clock: Clock) -> String {
        let record = self.record;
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
            RemovalOutcome::Wiped | RemovalOutcome::NotWiped => "",
        };
        let outcome = record.outcome.as_str();
        format!("The removal{by} ended {ago} with the outcome {outcome}.{meaning}")
    }
}

fn of(cluster: &TalosCluster) -> impl Iterator<Item = Removal<'_>> {
    let records = cluster.status.iter().flat_map(|status| &status.removals);
    records.map(|record| Removal {
        namespace: namespace_of(&cluster.metadata),
        cluster: name_of(&cluster.metadata),
        record,
    })
}

/// Those of all `clusters`, the latest first.
pub fn removals(clusters: &[TalosCluster]) -> Vec<Removal<'_>> {
    let mut removals: Vec<_> = clusters.iter().flat_map(of).collect();
    removals.sort_by_key(|removal| std::cmp::Reverse(removal.record.finished_at.0));
    removals
}

/// As a table.
pub fn lines(removals: &[Removal<'_>], clock: Clock) -> Vec<String> {
    let mut table = Table::new([
        "NAMESPACE",
        "CLUSTER",
        "MACHINE",
        "OUTCOME",
        "TOOK",
        "AGE",
        "USER",
    ]);
    for removal in removals {
        let record = removal.record;
        table.row([
            removal.namespace.to_owned(),
            removal.cluster.to_owned(),
            record.machine.clone(),
            record.outcome.as_str().to_owned(),
            human(seconds_between(&record.requested_at, record.finished_at.0)),
            clock.age(Some(&record.finished_at)),
            record.requested_by.clone().unwrap_or("<unknown>".into()),
        ]);
    }
    table.lines()
}
