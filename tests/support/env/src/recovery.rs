//! Helpers for the tests of `ichor-agent restore`.

pub mod faults;
pub mod fixture;
pub mod old_members;
pub mod refusals;
pub mod sources;
pub mod workstation;

use futures::{StreamExt as _, TryStreamExt as _};
use ichor_api::ConditionStatus;
use ichor_bed::backups::Backups;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{PostParams, WatchEvent, WatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use crate::TestEnv;

pub fn secrets(env: &TestEnv) -> Api<Secret> {
    Api::namespaced(env.admin.clone(), "kube-public")
}

/// Returns the new Secret's resource version.
pub async fn write(env: &TestEnv, name: &str) -> String {
    let secret = json!({"metadata": {"name": name}, "stringData": {"name": name}});
    let created = secrets(env)
        .create(
            &PostParams::default(),
            &serde_json::from_value(secret).unwrap(),
        )
        .await;
    created.unwrap().resource_version().unwrap()
}

/// Takes a backup that contains the Secret `before` and a blocked removal of worker-1, and then
/// writes the Secret `after`. Returns its resource version.
pub async fn back_up(env: &TestEnv) -> (Backups, String) {
    let backups = Backups::enable(env.bed).await.unwrap();
    write(env, "before").await;
    env.run(env.pod("web", "web", "worker-1").await).await;
    env.budget("web", "web", 1).await;
    env.delete("worker-1").await;
    env.until_cordoned("worker-1", true).await;
    backups.take().await.unwrap();
    (backups, write(env, "after").await)
}

pub async fn assert_restored(env: &TestEnv, has_after: bool, old_version: &str) {
    let api = secrets(env);
    let get = async |name| {
        env.wait("the API server", async || {
            api.get_opt(name).await.map_err(|e| e.to_string())
        })
        .await
    };
    assert_eq!(
        get("before").await.unwrap().data.unwrap()["name"].0,
        b"before"
    );
    assert_eq!(get("after").await.is_some(), has_after);
    env.wait("an old watch to expire", async || {
        let watch = api
            .watch(&WatchParams::default().timeout(2), old_version)
            .await;
        match watch.map_err(|e| e.to_string())?.boxed().try_next().await {
            Ok(Some(WatchEvent::Error(status))) if status.code == 410 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;

    env.stands("worker-1", "Restored").await;
    env.wait("the cluster to report the restore", async || {
        let conditions = env.cluster().await.status.unwrap().conditions;
        let is_held = conditions
            .iter()
            .any(|c| c.type_ == "Restored" && c.status == ConditionStatus::True);
        is_held.then_some(()).ok_or(format!("{conditions:?}"))
    })
    .await;
}
