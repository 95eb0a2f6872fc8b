//! Maintains `status.backup` and the `BackedUp` condition of a TalosCluster.
//!
//! If the status update after a successful retry fails, `BackedUp` stays `False` until the next backup.

use ichor_api::backup::{BackupRecord, BackupStatus};
use ichor_api::conditions::{BACKED_UP, BackupReason as Reason};
use ichor_api::{ConditionStatus, TalosCluster};
use ichor_backup::catalog::is_misdated;
use ichor_backup::snapshot::sha256;
use ichor_backup::store;
use ichor_schedule::window::next_time;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::failure::Failure;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::errors::is_conflict;
use crate::runtime::requests::reread;
use crate::runtime::time;
use crate::status::{Conditions, events, write};

pub(super) enum Outcome {
    /// The bucket was listed, and no backup was attempted.
    Listed(Vec<BackupRecord>),
    Taken {
        backup: BackupRecord,
        all: Vec<BackupRecord>,
        pruned: Result<(), store::Error>,
    },
    Failed(Failure),
}

/// The cluster's `status.backup` after `outcome`.
pub(super) fn after(
    cluster: &TalosCluster,
    outcome: &Outcome,
    now: Timestamp,
) -> Option<BackupStatus> {
    let spec = cluster.spec.backup.as_ref()?;
    let location = cluster.backup_location()?;
    let before = cluster.backup_status().cloned().unwrap_or_default();
    let mut verified = match outcome {
        Outcome::Listed(all) | Outcome::Taken { all, .. } => all.clone(),
        Outcome::Failed(_) if before.location == location => before.verified,
        Outcome::Failed(_) => Vec::new(),
    };
    verified.retain(|backup| !is_misdated(backup.taken_at.0, now));
    let last = verified.iter().map(|backup| backup.taken_at.0).max();
    let due_at = spec.schedule.as_ref().map(|schedule| {
        let next = last.and_then(|last| next_time(schedule, spec.time_zone.as_deref(), last).ok());
        let first = before.due_at.map_or(now, |due| due.0.min(now));
        Time(next.map_or(first, |next| next.timestamp()))
    });
    let recipients_hash = sha256(spec.recipients.join(",").as_bytes());
    Some(BackupStatus {
        location,
        recipients_hash,
        due_at,
        verified,
    })
}

/// The new condition, or `None` to keep it: a listing disproves only the failures that prevent one.
fn condition(
    outcome: &Outcome,
    before: Option<Reason>,
) -> Option<(ConditionStatus, Reason, String)> {
    use ConditionStatus::{False, True, Unknown};
    let is_of_listing = matches!(
        before,
        None | Some(
            Reason::Verified
                | Reason::NoBackup
                | Reason::BackupNotConfigured
                | Reason::BackupCredentialsInvalid
                | Reason::BucketUnavailable
        )
    );
    Some(match outcome {
        Outcome::Failed(failure) => (
            False,
            failure.reason(),
            format!("cannot back up etcd: {}", failure.cause()),
        ),
        Outcome::Taken {
            pruned: Err(error), ..
        } => (
            True,
            Reason::PruneFailed,
            format!(
                "the last backup was verified, but the agent {error}. To turn pruning off, set spec.backup.keep to 0"
            ),
        ),
        Outcome::Listed(_) if !is_of_listing => return None,
        Outcome::Listed(all) | Outcome::Taken { all, .. } => match all.first() {
            Some(last) => (
                True,
                Reason::Verified,
                format!("the last verified backup is {}", last.key),
            ),
            None => (
                Unknown,
                Reason::NoBackup,
                "the bucket has no verified backup of this cluster yet".to_owned(),
            ),
        },
    })
}

/// Stores `outcome`, unless `spec.backup` has changed since `used` was read.
pub(super) async fn record(
    ctx: &Context,
    used: &TalosCluster,
    outcome: &Outcome,
) -> Result<(), PassError> {
    if let Outcome::Failed(failure) = outcome {
        tracing::warn!(
            cluster = used.metadata.name,
            cause = failure.cause(),
            "backup failed"
        );
    }
    let mut conflicts = 0;
    loop {
        let current = reread(&ctx.reader, used).await?;
        let Some(cluster) =
            current.filter(|c| c.spec.backup.is_some() && c.spec.backup == used.spec.backup)
        else {
            if matches!(outcome, Outcome::Taken { .. }) {
                let status = after(used, outcome, time::now()).unwrap_or_default();
                report_destination(ctx, used, &status).await;
            }
            return Ok(());
        };
        match update(ctx, &cluster, outcome).await {
            // The cluster controller writes the same status.
            Err(error) if is_conflict(&error) && conflicts < 5 => conflicts += 1,
            result => return Ok(result?),
        }
    }
}

/// Emits an Event if `new` has another destination than the cluster's stored status.
async fn report_destination(ctx: &Context, cluster: &TalosCluster, new: &BackupStatus) {
    if cluster.backup_status().is_none_or(|old| {
        old.location != new.location || old.recipients_hash != new.recipients_hash
    }) {
        let note = format!(
            "the bucket or the recipients in spec.backup changed. Backups contain the cluster's Secrets, and now go to {}",
            new.location
        );
        tracing::warn!(
            cluster = cluster.metadata.name,
            location = new.location,
            "backup destination changed"
        );
        events::backup_warning(ctx, cluster, "BackupDestinationChanged", &note).await;
    }
}

async fn update(ctx: &Context, cluster: &TalosCluster, outcome: &Outcome) -> kube::Result<()> {
    let before = cluster
        .condition(BACKED_UP)
        .and_then(|c| Reason::of(c.reason));
    let condition = condition(outcome, before);
    let new = after(cluster, outcome, time::now()).unwrap_or_default();
    // Before the write, which erases the evidence of the change.
    report_destination(ctx, cluster, &new).await;
    write(&ctx.client, cluster, |status| {
        status.backup = Some(new);
        if let Some((value, reason, message)) = &condition {
            Conditions(&mut status.conditions, cluster.metadata.generation)
                .set(BACKED_UP, *value, *reason, message);
        }
    })
    .await?;
    if let Some((_, reason, message)) = condition
        && before != Some(reason)
        && !matches!(reason, Reason::Verified | Reason::NoBackup)
    {
        events::backup_warning(ctx, cluster, reason.as_str(), &message).await;
    }
    Ok(())
}

/// Removes the status after `spec.backup` was removed. The backups stay in the bucket.
pub(super) async fn clear(ctx: &Context, cluster: &TalosCluster) -> Result<(), PassError> {
    write(&ctx.client, cluster, |status| {
        status.backup = None;
        status
            .conditions
            .retain(|condition| condition.type_ != BACKED_UP);
    })
    .await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn at(time: &str) -> Timestamp {
        format!("2026-01-{time}:00Z").parse().unwrap()
    }

    fn backups(times: &[&str]) -> Vec<BackupRecord> {
        let backup = |time: &&str| json!({"key": "k", "takenAt": at(time), "trigger": "Scheduled", "size": 1, "databaseSize": 1, "revision": 1, "machine": "cp-1"});
        serde_json::from_value(times.iter().map(backup).collect()).unwrap()
    }

    fn due(status: Value, outcome: &Outcome) -> Timestamp {
        let secret = json!({"name": "s"});
        let backup = json!({"schedule": "0 3 * * *", "timeZone": "Europe/Berlin", "recipients": [], "s3": {"bucket": "b", "credentialsSecretRef": secret}});
        let spec = json!({"controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": secret}, "backup": backup});
        let cluster =
            json!({"metadata": {"name": "demo"}, "spec": spec, "status": {"backup": status}});
        let status = after(
            &serde_json::from_value(cluster).unwrap(),
            outcome,
            at("10T12:00"),
        );
        status.unwrap().due_at.unwrap().0
    }

    #[test]
    fn the_bucket_decides_when_a_backup_is_due_and_missed_times_need_only_one() {
        let cases: [(&[&str], &str); 5] = [
            (&[], "10T12:00"),
            (&["10T02:00"], "11T02:00"),
            (&["05T02:00"], "06T02:00"),
            (&["10T11:59", "05T02:00"], "11T02:00"),
            (&["30T02:00", "09T02:00"], "10T02:00"),
        ];
        for (times, expected) in cases {
            let stale = json!({"dueAt": at("20T02:00")});
            assert_eq!(
                due(stale, &Outcome::Listed(backups(times))),
                at(expected),
                "{times:?}"
            );
        }
    }

    #[test]
    fn a_failure_does_not_postpone_the_due_time() {
        let failed = Outcome::Failed(Failure::TimedOut);
        assert_eq!(
            due(json!({"dueAt": at("01T00:00")}), &failed),
            at("01T00:00")
        );
        for (location, expected) in [("s3://b/demo", "11T02:00"), ("s3://other/demo", "10T12:00")] {
            let status = json!({"location": location, "verified": backups(&["10T02:00"])});
            assert_eq!(due(status, &failed), at(expected));
        }
    }

    #[test]
    fn a_listing_does_not_hide_a_failed_upload() {
        let listed = Outcome::Listed(backups(&["10T02:00"]));
        assert_eq!(condition(&listed, Some(Reason::UploadFailed)), None);
        assert_eq!(
            condition(&listed, Some(Reason::BucketUnavailable))
                .unwrap()
                .1,
            Reason::Verified
        );
    }
}
