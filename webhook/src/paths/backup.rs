//! Admission rules for `spec.backup` of a TalosCluster.

use ichor_api::TalosCluster;

use crate::answer::{Admitted, Refusal};
use crate::judge::Judge;
use crate::review::Request;

const BACKUP_GATE: &str = "backup-gate";

/// Whether `new` can deliver backups to someone whom `old` did not. Every field of `s3` counts,
/// because credentials, the region and the CA also decide who receives a request.
pub(crate) fn sets_destination(old: Option<&TalosCluster>, new: &TalosCluster) -> bool {
    let before = old.and_then(|old| old.spec.backup.as_ref());
    new.spec.backup.as_ref().is_some_and(|after| {
        before.is_none_or(|before| before.s3 != after.s3 || before.recipients != after.recipients)
    })
}

/// A backup contains the talosconfig, so redirecting the backups of an existing cluster is root.
pub(super) async fn authorize(
    judge: &Judge,
    request: &Request,
    old: Option<&TalosCluster>,
    new: &TalosCluster,
) -> Result<Admitted, Refusal> {
    if !request.exempt && old.is_some() && sets_destination(old, new) {
        let change = "a backup contains every Secret of the cluster, so setting spec.backup.s3 or spec.backup.recipients";
        return judge.require_override(request, BACKUP_GATE, change).await;
    }
    Ok(Admitted::default())
}
