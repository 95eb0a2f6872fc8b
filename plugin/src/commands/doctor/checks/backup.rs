//! Checks that each cluster has a recent verified backup.

use ichor_api::TalosCluster;
use ichor_diagnosis::age::Clock;
use ichor_diagnosis::findings;

use super::{Check, Found, State, check, wrong};
use crate::client::resources::{name_of, namespace_of};
use crate::ui::error::ichor;
use crate::view::backup;

pub(super) fn checks(found: &Found, clock: Clock) -> Vec<Check> {
    let clusters = found.clusters.iter().flatten().flatten();
    clusters
        .map(|cluster| of_cluster(found, cluster, clock))
        .collect()
}

fn of_cluster(found: &Found, cluster: &TalosCluster, clock: Clock) -> Check {
    let (name, namespace) = (name_of(&cluster.metadata), namespace_of(&cluster.metadata));
    let title = format!("backups of {name} in {namespace}");
    let Some(summary) = backup::summary(cluster, clock) else {
        let message =
            "Ichor takes no etcd backups, because spec.backup is not set. For its fields:";
        return Check {
            commands: vec![found.kubectl("explain taloscluster.spec.backup")],
            ..check(title, State::Warning, message)
        };
    };
    let create = found.command(
        ichor("backup create", name)
            .words("-w")
            .namespace(namespace),
    );
    if let Some(problem) = findings::backup_problem(cluster) {
        return wrong(title, summary, create).with_hint(&problem.message);
    }
    if cluster
        .backup_status()
        .is_some_and(|status| status.is_overdue(clock.now))
    {
        return wrong(title, summary, create);
    }
    match cluster.last_backup() {
        Some(_) => check(title, State::Ok, summary),
        None => Check {
            state: State::Unknown,
            ..wrong(title, summary, create)
        },
    }
}
