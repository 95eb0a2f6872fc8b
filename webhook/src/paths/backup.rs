//! Admission rules for `spec.backup` of a TalosCluster.

use ichor_admission::cluster;
use ichor_api::TalosCluster;

use crate::access::override_permission;
use crate::answer::{Admitted, Refusal};
use crate::judge::Judge;
use crate::record::OverrideUse;
use crate::review::{Operation, Request};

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
) -> Result<Admitted, Refusal> {
    if request.exempt || old.is_none() || !sets_destination(old, &request.wanted()?) {
        return Ok(Admitted::default());
    }
    if !judge.may_override(request).await? {
        let permission = override_permission(request, "talosclusters", request.name());
        return Err(Refusal::rule(
            BACKUP_GATE,
            format!(
                "a backup contains every Secret of the cluster, so setting spec.backup.s3 or spec.backup.recipients outside Git requires {permission}"
            ),
        ));
    }
    Ok(Admitted {
        crossing: Some(OverrideUse::of(BACKUP_GATE)),
        ..Admitted::default()
    })
}

pub(super) fn validate(request: &Request) -> Result<(), Refusal> {
    let old: Option<TalosCluster> = match request.operation {
        Operation::Create => None,
        Operation::Update => Some(request.stored()?),
        Operation::Delete | Operation::Other => return Ok(()),
    };
    Ok(cluster::backup(
        old.as_ref(),
        &request.wanted()?,
        ichor_clock::now(),
    )?)
}
