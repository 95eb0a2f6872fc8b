//! Tests the rollout and removal of TalosConfigPatches.

use ichor_api::TalosConfigPatch;
use ichor_bed::bed::objects::NAMESPACE;
use ichor_test_env::patches::{delete, patch, patches, until};
use ichor_test_env::{Stage, denied, on_stage};
use kube::Api;
use kube::api::PostParams;
use serde_json::json;

use crate::beds;

async fn create(stage: &Stage, patch: &TalosConfigPatch) {
    create_after(stage, patch, "1s").await;
}

/// Creates the patch after setting `settle`, which is also how long the first machine is observed.
async fn create_after(stage: &Stage, patch: &TalosConfigPatch, settle: &str) {
    let settle = json!({"spec": {"configuration": {"settle": settle}}});
    stage.patch_cluster(settle).await;
    let created = patches(stage).create(&PostParams::default(), patch).await;
    created.unwrap();
}

/// Waits until each machine has its configuration from `before` again.
async fn until_as_before(stage: &Stage, names: &[&str], before: &[String]) {
    stage
        .wait("all to be as before", async || {
            for (name, before) in names.iter().zip(before) {
                let now = stage.machine_of(name).config();
                if now != *before {
                    return Err(now);
                }
            }
            Ok(())
        })
        .await;
}

#[test]
fn sysctl_is_applied_to_every_worker_and_removed_with_its_patch() {
    on_stage(&beds::SHARED_ETCD, async |stage| {
        let workers = ["worker-1", "worker-2"];
        let before = workers.map(|name| stage.machine_of(name).config());
        let boots = workers.map(|name| stage.machine_of(name).now().boot_id);
        let text = "machine:\n  sysctls:\n    net.core.somaxconn: \"4096\"\n";
        create(stage, &patch("somaxconn", "worker", text)).await;
        let message = until(stage, "somaxconn", "Applied").await;
        assert!(message.contains("2 machines"), "{message}");
        for name in workers {
            let now = stage.machine_of(name).active_config();
            assert!(now.contains("somaxconn: \"4096\""), "{now}");
        }
        assert_eq!(
            workers.map(|name| stage.machine_of(name).now().boot_id),
            boots
        );
        let given = |stage: &Stage| stage.calls_of("ApplyConfiguration").len();
        assert_eq!(given(stage), 2);

        delete(stage, "somaxconn").await;
        until_as_before(stage, &workers, &before).await;
        assert_eq!(given(stage), 4);
        stage.until_unlocked().await;
    });
}

#[test]
fn a_protected_field_and_a_patch_by_an_editor_are_denied() {
    on_stage(&beds::SHARED_ETCD, async |stage| {
        let refused = patches(stage)
            .create(
                &PostParams::default(),
                &patch("token", "worker", "machine: {token: hunter2}"),
            )
            .await;
        let refused = denied(refused);
        assert!(
            refused.contains("machine.token") && !refused.contains("hunter2"),
            "{refused}"
        );
        let editor: Api<TalosConfigPatch> =
            Api::namespaced(stage.bed.client("editor").await.unwrap(), NAMESPACE);
        let refused = denied(
            editor
                .create(&PostParams::default(), &patch("mine", "worker", SYSCTL))
                .await,
        );
        assert!(refused.contains("talosconfigpatches"), "{refused}");
    });
}

const SYSCTL: &str = "machine: {sysctls: {vm.swappiness: \"10\"}}";
