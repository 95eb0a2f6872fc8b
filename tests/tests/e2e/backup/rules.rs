//! Behaviors of real stores. Under each, a backup succeeds or its failure names the cause.

use std::time::Duration;

use http::Method;
use ichor_api::ConditionStatus::{False, True, Unknown};
use ichor_api::conditions::BACKED_UP;
use ichor_tests::backups::Backups;
use ichor_tests::s3::Fault;
use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, ListParams};
use serde_json::json;

use super::{failure, yearly};
use crate::common::{BED, Stage, on_stage};

fn deny(method: Method, text: &str) -> Fault {
    Fault::Refuse(method, text.to_owned(), 403, "AccessDenied")
}

async fn is_skipped(stage: &Stage, text: &str) -> bool {
    let events: Api<Event> = Api::all(stage.admin.clone());
    let selector = ListParams::default().fields("type=Warning,reason=BackupsSkipped");
    let events = events.list(&selector).await.unwrap();
    let mut notes = events.into_iter().filter_map(|event| event.note);
    notes.any(|note| note.contains(text))
}

#[test]
fn neither_a_strict_store_nor_housekeeping_prevents_a_backup() {
    on_stage(&BED, async |stage| {
        let backups = Backups::enable(stage.bed).await.unwrap();
        backups.patch(json!({"keep": 1})).await.unwrap();
        let oldest = backups.take().await.unwrap().key;
        let manifest = format!("{oldest}.json");
        let archived = Fault::Refuse(Method::GET, manifest.clone(), 403, "InvalidObjectState");
        let mut failures = Vec::new();
        // Each fault, with the reason of the condition and the number of backups that remain.
        for (fault, reason, count) in [
            (archived, "Verified", 2),
            (deny(Method::GET, "list-type"), "PruneFailed", 3),
            (deny(Method::DELETE, &oldest), "PruneFailed", 2),
            (Fault::ObjectLock, "Verified", 1),
            (Fault::ExtraKey("demo//other.snap"), "Verified", 1),
            (Fault::LateGet(Duration::from_secs(1)), "Verified", 1),
        ] {
            if let Fault::LateGet(age) = fault {
                // Otherwise the fault also hides the previous backup's manifest from retention.
                tokio::time::sleep(age).await;
            }
            backups.s3.set_fault(Some(fault.clone()));
            let result = backups.take().await;
            let objects = backups.s3.keys().len();
            match result {
                Ok(backup) if objects == 2 * count => {
                    stage.until_cluster(BACKED_UP, True, reason).await;
                    let cluster = stage.cluster().await;
                    let verified = &cluster.backup_status().unwrap().verified;
                    assert_eq!(
                        (&verified[0], verified.len()),
                        (&backup, count),
                        "{fault:?}"
                    );
                }
                other => failures.push(format!("{fault:?}: {objects} objects, {other:?}")),
            }
        }
        assert_eq!(failures, [""; 0]);
        assert!(is_skipped(stage, &manifest).await);
        assert!(is_skipped(stage, "failed to list the bucket").await);
        backups.disable().await.unwrap();
    });
}

#[test]
fn nothing_is_uploaded_to_a_destination_that_was_replaced_meanwhile() {
    on_stage(&BED, async |stage| {
        let backups = Backups::enable(stage.bed).await.unwrap();
        stage.until_cluster(BACKED_UP, Unknown, "NoBackup").await;
        backups.s3.set_fault(Some(Fault::Stall(Method::GET)));
        let replaced = json!({"schedule": yearly(), "s3": {"prefix": "replaced"}});
        backups.patch(replaced).await.unwrap();
        let listing = async || {
            (backups.s3.stalled() > 0)
                .then_some(())
                .ok_or(String::new())
        };
        stage.wait("the agent to list the bucket", listing).await;
        backups
            .patch(json!({"s3": {"prefix": null}}))
            .await
            .unwrap();
        backups.s3.set_fault(None);
        stage.until_cluster(BACKED_UP, True, "Verified").await;
        let key = stage.cluster().await.last_backup().unwrap().key.clone();
        assert_eq!(backups.s3.keys(), [key.clone(), key + ".json"]);
        backups.disable().await.unwrap();
    });
}

#[test]
#[ignore = "make proof: fails many backups"]
fn a_refused_backup_names_the_cause() {
    on_stage(&BED, async |stage| {
        let backups = Backups::enable(stage.bed).await.unwrap();
        let too_large = Fault::Refuse(Method::PUT, ".age".into(), 413, "");
        let framed = Fault::Damage(|body| body.extend(b"\r\n0\r\n\r\n"));
        for (fault, action, cause) in [
            (deny(Method::PUT, ""), "upload the backup", "AccessDenied"),
            (
                deny(Method::GET, ""),
                "read the upload back",
                "AccessDenied",
            ),
            (too_large, "upload the backup", "limits the size"),
            (framed, "upload the backup", "BadDigest"),
            (
                Fault::Damage(|body| body[100] ^= 1),
                "upload the backup",
                "BadDigest",
            ),
        ] {
            backups.s3.set_fault(Some(fault));
            let status = backups.run(json!({"etcdSnapshot": {}})).await.unwrap();
            let message = &status.message;
            assert!(
                message.contains(action) && message.contains(cause),
                "{message}"
            );
            assert_eq!(failure(&status), "UploadFailed");
            assert_eq!(backups.s3.keys(), [""; 0]);
        }
        backups.disable().await.unwrap();
    });
}

#[test]
#[ignore = "make proof: a variant of the test of housekeeping"]
fn a_schedule_takes_one_backup_without_permission_to_list() {
    on_stage(&BED, async |stage| {
        let backups = Backups::enable(stage.bed).await.unwrap();
        backups.s3.set_fault(Some(deny(Method::GET, "list-type")));
        backups.patch(json!({"keep": 5})).await.unwrap();
        stage
            .until_cluster(BACKED_UP, False, "BucketUnavailable")
            .await;
        backups.patch(json!({"schedule": yearly()})).await.unwrap();
        stage.until_cluster(BACKED_UP, True, "PruneFailed").await;

        // The status, not the listing, now shows that no backup is due.
        backups
            .patch(json!({"schedule": "@every 876000h"}))
            .await
            .unwrap();
        let postponed = async || {
            let due = stage
                .cluster()
                .await
                .backup_status()
                .unwrap()
                .due_at
                .clone();
            let due = due.unwrap().0.to_string();
            due.starts_with("2069").then_some(()).ok_or(due)
        };
        stage.wait("the next due time", postponed).await;
        assert_eq!(backups.s3.keys().len(), 2);
        backups.disable().await.unwrap();
    });
}
