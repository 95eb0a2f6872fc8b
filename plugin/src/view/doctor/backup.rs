//! Checks that each cluster with `spec.backup` has a recent verified backup.

use ichor_api::TalosCluster;
use ichor_text::shell::Command;

use super::{Check, Found, State, check, wrong};
use crate::age::Clock;
use crate::resources::{name_of, namespace_of};
use crate::view::backup;

/// etcd's default quota. Talos does not report the actual one.
const QUOTA: i64 = 2 << 30;

pub(super) fn checks(found: &Found, clock: Clock) -> Vec<Check> {
    let clusters = found.clusters.iter().flatten().flatten();
    clusters
        .filter_map(|cluster| of_cluster(found, cluster, clock))
        .collect()
}

fn of_cluster(found: &Found, cluster: &TalosCluster, clock: Clock) -> Option<Check> {
    let (name, namespace) = (name_of(&cluster.metadata), namespace_of(&cluster.metadata));
    let (title, summary) = (
        format!("backups of {name} in {namespace}"),
        backup::summary(cluster, clock)?,
    );
    let create = found.command(
        Command::new("kubectl ichor backup create")
            .arg(name)
            .words("-w")
            .namespace(namespace),
    );
    if let Some(problem) = backup::problem(cluster) {
        return Some(wrong(title, summary, create).with_hint(&problem.message));
    }
    if cluster
        .backup_status()
        .is_some_and(|status| status.is_overdue(clock.now))
    {
        return Some(wrong(title, summary, create));
    }
    Some(match cluster.last_backup().map(|last| last.database_size) {
        None => Check { state: State::Unknown, ..wrong(title, summary, create) },
        Some(size) if (QUOTA / 5 * 4..=QUOTA).contains(&size) => check(title, State::Unknown, summary).with_hint(&format!(
            "The etcd database has {}, close to the default quota of 2Gi. Defragment it, unless you raised the quota.",
            backup::size(size)
        )),
        Some(_) => check(title, State::Ok, summary),
    })
}
