//! Tests who can write while no agent is running.

use std::time::Duration;

use serde_json::json;

use super::reset::with_reset;
use crate::beds::FLUX;
use ichor_test_env::overrides::json_of;

#[test]
fn agent_outage_admits_gitops_and_overrides_and_blocks_other_writes_and_deletions() {
    with_reset(&FLUX, async |env| {
        let agents = env.bed.agents().unwrap();
        let minute = Duration::from_mins(1);
        agents.stop(None, minute).await.unwrap();

        let label = async |value: &str| {
            let value = format!("x={value}");
            let args = ["label", "tm", "m1", "--overwrite", &value];
            env.kubectl_as("editor", &args).await
        };
        let nobody_answers = "failed calling webhook \"gate.ichor.maesh.dev\"";
        let refused = label("editor").await;
        assert!(
            refused.code == 1 && refused.stderr.contains(nobody_answers),
            "{refused:?}"
        );
        // A no-op write does not call the webhook.
        let nothing = ["patch", "tm", "m1", "--type=merge", "-p", "{}"];
        let ran = env.kubectl_as("editor", &nothing).await;
        assert_eq!(ran.code, 0, "{ran:?}");

        // Sync the existing manifest and a new one. The controller does not have `override`.
        env.git().sync().await.unwrap();
        let patch = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
            "metadata": {"name": "by-git", "namespace": "default"},
            "spec": {"clusterRef": {"name": "demo"}, "target": {"role": "worker"}, "patch": "machine: {}"}});
        let file = "clusters/demo/by-git.yaml";
        let write = |text: Option<&[u8]>| {
            env.git().host().repository(|r| r.write("main", file, text));
        };
        write(Some(patch.to_string().as_bytes()));
        env.git().sync().await.unwrap();
        let get = ["get", "tcp", "by-git"];
        assert_eq!(env.kubectl_as("viewer", &get).await.code, 0);

        env.grant().await;
        let ran = label("holder").await;
        assert_eq!(ran.code, 0, "{ran:?}");
        let ran = env
            .ichor("editor", &["reject", "m2", "--override", "-o", "json"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(json_of(&ran)["agentConfirmed"], false);
        // Only the verb lets a deletion pass.
        let delete = |flag| ["delete", "tcp", "by-git", flag];
        let ran = env.kubectl_as("admin", &delete("--dry-run=server")).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        let flux = "--as=system:serviceaccount:flux-system:kustomize-controller";
        let waits = env.kubectl_as("admin", &delete(flux)).await;
        assert!(
            waits.code == 1 && waits.stderr.contains(nobody_answers),
            "{waits:?}"
        );

        let is_deletion_confirmed = async || {
            let delete = "config delete-patch by-git --override --yes -o json";
            let delete: Vec<_> = delete.split(' ').collect();
            json_of(&env.ichor("admin", &delete).await)["agentConfirmed"].clone()
        };
        assert_eq!(is_deletion_confirmed().await, false);

        agents.start_again(None).await.unwrap();
        agents.wait_ready(1, minute).await.unwrap();
        env.git().sync().await.unwrap();
        assert_eq!(is_deletion_confirmed().await, true);
        env.git().sync().await.unwrap();
        assert_eq!(env.kubectl_as("viewer", &get).await.code, 0);
        write(None);
        env.git().sync().await.unwrap();
        assert_eq!(env.kubectl_as("viewer", &get).await.code, 1);
    });
}
