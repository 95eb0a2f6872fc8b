//! Checks that each cluster has a recent verified backup.

use ichor_api::TalosCluster;
use ichor_diagnosis::age::Clock;
use ichor_diagnosis::findings;

use super::{Check, Found, State, check, passed, title_of, warning, wrong};
use crate::client::resources::{name_of, namespace_of};
use crate::ui::error::ichor;
use crate::view::backup;

pub(super) fn of_cluster(found: &Found, cluster: &TalosCluster, clock: Clock) -> Check {
    let (name, namespace) = (name_of(&cluster.metadata), namespace_of(&cluster.metadata));
    let title = title_of("backups of", &cluster.metadata);
    let Some(summary) = backup::summary(cluster, clock) else {
        let message =
            "Ichor takes no etcd backups, because spec.backup is not set. For its fields:";
        let explain = found.kubectl("explain taloscluster.spec.backup");
        return warning(title, message).with_commands([explain]);
    };
    let create = ichor("backup create", name).words("-w");
    let create = found.command(create.namespace(namespace));
    if let Some(problem) = findings::backup_problem(cluster) {
        return wrong(title, summary, create).with_hint(&problem.message);
    }
    match (cluster.backup_status(), cluster.last_backup()) {
        (Some(status), _) if status.is_overdue(clock.now) => wrong(title, summary, create),
        (_, Some(_)) => passed(title, summary),
        (_, None) => check(title, State::Unknown, summary).with_commands([create]),
    }
}
