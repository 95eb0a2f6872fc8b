//! Behaviors of real stores. Under each, a backup succeeds or its failure names the cause.

use std::time::Duration;

use http::Method;
use ichor_api::ConditionStatus::True;
use ichor_api::conditions::BACKED_UP;
use ichor_bed::backups::Backups;
use ichor_bed::s3::Fault;
use ichor_test_env::backup::rules::deny;
use ichor_test_env::{TestEnv, with_env};
use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, ListParams};
use serde_json::json;

use crate::beds;

async fn is_skipped(env: &TestEnv, text: &str) -> bool {
    let events: Api<Event> = Api::all(env.admin.clone());
    let selector = ListParams::default().fields("type=Warning,reason=BackupsSkipped");
    let events = events.list(&selector).await.unwrap();
    let mut notes = events.into_iter().filter_map(|event| event.note);
    notes.any(|note| note.contains(text))
}

#[test]
fn neither_a_strict_store_nor_housekeeping_prevents_a_backup() {
    with_env(&beds::SHARED_ETCD, async |env| {
        let backups = Backups::enable(env.bed).await.unwrap();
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
                    env.until_cluster(BACKED_UP, True, reason).await;
                    let cluster = env.cluster().await;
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
        assert!(is_skipped(env, &manifest).await);
        assert!(is_skipped(env, "failed to list the bucket").await);
        backups.disable().await.unwrap();
    });
}
