//! Tests the rollout and removal of TalosConfigPatches.

use ichor_api::TalosConfigPatch;
use ichor_bed::bed::objects::NAMESPACE;
use ichor_test_env::patches::{delete, patch, patches, until};
use ichor_test_env::{TestEnv, denied, with_env};
use kube::Api;
use kube::api::PostParams;
use serde_json::json;

use crate::beds;

async fn create(env: &TestEnv, patch: &TalosConfigPatch) {
    create_after(env, patch, "1s").await;
}

/// Creates the patch after setting `settle`, which is also how long the first machine is observed.
async fn create_after(env: &TestEnv, patch: &TalosConfigPatch, settle: &str) {
    let settle = json!({"spec": {"configuration": {"settle": settle}}});
    env.patch_cluster(settle).await;
    let created = patches(env).create(&PostParams::default(), patch).await;
    created.unwrap();
}

/// Waits until each machine has its configuration from `before` again.
async fn until_as_before(env: &TestEnv, names: &[&str], before: &[String]) {
    env.wait("all to be as before", async || {
        for (name, before) in names.iter().zip(before) {
            let now = env.machine_of(name).config();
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
    with_env(&beds::SHARED_ETCD, async |env| {
        let workers = ["worker-1", "worker-2"];
        let before = workers.map(|name| env.machine_of(name).config());
        let boots = workers.map(|name| env.machine_of(name).now().boot_id);
        let text = "machine:\n  sysctls:\n    net.core.somaxconn: \"4096\"\n";
        create(env, &patch("somaxconn", "worker", text)).await;
        let message = until(env, "somaxconn", "Applied").await;
        assert!(message.contains("2 machines"), "{message}");
        for name in workers {
            let now = env.machine_of(name).active_config();
            assert!(now.contains("somaxconn: \"4096\""), "{now}");
        }
        assert_eq!(
            workers.map(|name| env.machine_of(name).now().boot_id),
            boots
        );
        let given = |env: &TestEnv| env.calls_of("ApplyConfiguration").len();
        assert_eq!(given(env), 2);

        delete(env, "somaxconn").await;
        until_as_before(env, &workers, &before).await;
        assert_eq!(given(env), 4);
        env.until_unlocked().await;
    });
}

#[test]
fn a_protected_field_and_a_patch_by_an_editor_are_denied() {
    with_env(&beds::SHARED_ETCD, async |env| {
        let refused = patches(env)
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
            Api::namespaced(env.bed.client("editor").await.unwrap(), NAMESPACE);
        let refused = denied(
            editor
                .create(&PostParams::default(), &patch("mine", "worker", SYSCTL))
                .await,
        );
        assert!(refused.contains("talosconfigpatches"), "{refused}");
    });
}

const SYSCTL: &str = "machine: {sysctls: {vm.swappiness: \"10\"}}";
