//! Behaviors of real stores. Under each, a backup succeeds or its failure names the cause.
//!
//! Needs an S3 server: the errors come from signed requests, checksums and separate permissions.

use http::Method;
use ichor_api::ConditionStatus::{False, True};
use ichor_api::conditions::BACKED_UP;
use ichor_bed::backups::Backups;
use ichor_bed::s3::Fault;
use ichor_test_env::backup::rules::deny;
use ichor_test_env::backup::yearly;
use ichor_test_env::{BED, with_env};
use serde_json::json;

use super::failure;

#[test]
fn a_refused_backup_names_the_cause() {
    with_env(&BED, async |env| {
        let backups = Backups::enable(env.bed).await.unwrap();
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
fn a_schedule_takes_one_backup_without_permission_to_list() {
    with_env(&BED, async |env| {
        let backups = Backups::enable(env.bed).await.unwrap();
        backups.s3.set_fault(Some(deny(Method::GET, "list-type")));
        backups.patch(json!({"keep": 5})).await.unwrap();
        env.until_cluster(BACKED_UP, False, "BucketUnavailable")
            .await;
        backups.patch(json!({"schedule": yearly()})).await.unwrap();
        env.until_cluster(BACKED_UP, True, "PruneFailed").await;

        // The status, not the listing, now shows that no backup is due.
        backups
            .patch(json!({"schedule": "@every 876000h"}))
            .await
            .unwrap();
        let postponed = async || {
            let due = env.cluster().await.backup_status().unwrap().due_at.clone();
            let due = due.unwrap().0.to_string();
            due.starts_with("2069").then_some(()).ok_or(due)
        };
        env.wait("the next due time", postponed).await;
        assert_eq!(backups.s3.keys().len(), 2);
        backups.disable().await.unwrap();
    });
}
