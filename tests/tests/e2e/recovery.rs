//! `ichor-agent restore` against simulated Talos machines and real etcd.

mod bump;
mod faults;
pub mod fixture;
mod old_members;
mod refusals;
mod sources;
pub mod workstation;

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use ichor_api::ConditionStatus;
use ichor_tests::backups::Backups;
use ichor_tests::bed::{BedOptions, EtcdMode};
use ichor_tests::s3::BUCKET;
use ichor_tests::shared::SharedBed;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{PostParams, WatchEvent, WatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use self::fixture::{destroy, until_service, workstation};
use crate::common::{self, Stage};

fn options() -> BedOptions {
    BedOptions {
        etcd: EtcdMode::Shared,
        ..common::options()
    }
}

fn secrets(stage: &Stage) -> Api<Secret> {
    Api::namespaced(stage.admin.clone(), "kube-public")
}

/// Returns the new Secret's resource version.
async fn write(stage: &Stage, name: &str) -> String {
    let secret = json!({"metadata": {"name": name}, "stringData": {"name": name}});
    let created = secrets(stage)
        .create(
            &PostParams::default(),
            &serde_json::from_value(secret).unwrap(),
        )
        .await;
    created.unwrap().resource_version().unwrap()
}

/// Takes a backup that contains the Secret `before` and a blocked removal of worker-1, and then
/// writes the Secret `after`. Returns its resource version.
async fn back_up(stage: &Stage) -> (Backups, String) {
    let backups = Backups::enable(stage.bed).await.unwrap();
    write(stage, "before").await;
    stage.run(stage.pod("web", "web", "worker-1").await).await;
    stage.budget("web", "web", 1).await;
    stage.delete("worker-1").await;
    stage.until_cordoned("worker-1", true).await;
    backups.take().await.unwrap();
    (backups, write(stage, "after").await)
}

async fn assert_restored(stage: &Stage, has_after: bool, old_version: &str) {
    let api = secrets(stage);
    let get = async |name| {
        stage
            .wait("the API server", async || {
                api.get_opt(name).await.map_err(|e| e.to_string())
            })
            .await
    };
    assert_eq!(
        get("before").await.unwrap().data.unwrap()["name"].0,
        b"before"
    );
    assert_eq!(get("after").await.is_some(), has_after);
    stage
        .wait("an old watch to expire", async || {
            let watch = api
                .watch(&WatchParams::default().timeout(2), old_version)
                .await;
            match watch.map_err(|e| e.to_string())?.boxed().try_next().await {
                Ok(Some(WatchEvent::Error(status))) if status.code == 410 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;

    stage.stands("worker-1", "Restored").await;
    stage
        .wait("the cluster to report the restore", async || {
            let conditions = stage.cluster().await.status.unwrap().conditions;
            let is_held = conditions
                .iter()
                .any(|c| c.type_ == "Restored" && c.status == ConditionStatus::True);
            is_held.then_some(()).ok_or(format!("{conditions:?}"))
        })
        .await;
}

#[test]
#[ignore = "make proof: `make test` rescues a survivor without an API server"]
fn kubernetes_recovers_from_the_last_of_three_control_planes() {
    static BED: SharedBed = SharedBed::new(options);
    BED.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        let (_backups, version) = back_up(stage).await;
        destroy(bed.sim(), &["cp-1", "cp-3"]).await;
        workstation(bed.sim())
            .await
            .succeeds("--offline cp-1,cp-3 --yes")
            .await;
        assert_restored(stage, true, &version).await;
        assert_eq!(
            stage.changing_calls(),
            ["Reset of cp-2", "Bootstrap of cp-2"]
        );

        // The rest of the guide: release the hold, and replace a destroyed machine.
        let run = async |command: &str| {
            let ran = stage.kubectl(&command.split(' ').collect::<Vec<_>>()).await;
            assert_eq!(ran.code, 0, "{command}: {ran:?}");
        };
        let worker = stage.machine("worker-1").await;
        run("ichor remove --cancel worker-1").await;
        stage.managed_again(&worker).await;
        run("ichor resume tcl/demo --yes").await;
        stage
            .until_cluster("Restored", ConditionStatus::False, "Acknowledged")
            .await;
        run("ichor replace cp-1 --with cp-4 --yes").await;
        stage.until_voters(&["cp-2", "cp-4"]).await;

        // Against the guide, a machine with the old database returns. Its etcd never responds.
        stage.machine_of("cp-3").power_on().await;
        until_service(bed.sim(), "cp-3", "Running").await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        let earlier = stage.calls_of("EtcdMemberList").len();
        stage
            .wait("a member list", async || {
                let later = stage.calls_of("EtcdMemberList").split_off(earlier);
                let etcd = stage.cluster().await.status.unwrap().etcd.unwrap();
                (later.len() > 6 && etcd.healthy == 2)
                    .then_some(())
                    .ok_or(format!("{etcd:?}"))
            })
            .await;
    });
}

#[test]
fn kubernetes_recovers_from_the_bucket_alone() {
    static BED: SharedBed = SharedBed::new(options);
    BED.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        let (backups, version) = back_up(stage).await;
        fixture::lose_all(bed.sim()).await;
        let workstation = workstation(bed.sim()).await;
        std::fs::copy(&backups.identity_file, workstation.path("key")).unwrap();
        let flags = format!(
            "--from s3://{BUCKET}/demo/ --s3-endpoint {} -i key --yes",
            backups.s3.endpoint
        );
        assert!(
            workstation
                .succeeds(&flags)
                .await
                .contains("default/worker-1")
        );
        assert_restored(stage, false, &version).await;
        assert_eq!(stage.etcd_voters().await, stage.voters);
        assert_eq!(stage.changing_calls(), ["Bootstrap of cp-1"]);
    });
}
