//! Tests a migration from the import to the adoption, with files as Windows PowerShell saves them.

use ichor_bed::bed::objects::{NAMESPACE, TALOSCONFIG};
use ichor_bed::secrets::MARK;
use ichor_talos::ApplyMode;
use ichor_test_env::patches::{delete, until, until_unpatched};
use ichor_test_env::{SOON, on_stage};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::beds;

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect()
}

#[test]
fn an_imported_talconfig_is_adopted_without_changing_a_machine() {
    on_stage(&beds::SHARED_ETCD, async |stage| {
        let talosconfig = ByteString(utf16(&stage.bed.sim().talosconfig().unwrap()));
        let secrets: Api<Secret> = Api::namespaced(stage.admin.clone(), NAMESPACE);
        let data = Patch::Merge(json!({"data": {"talosconfig": talosconfig}}));
        secrets
            .patch(TALOSCONFIG, &PatchParams::default(), &data)
            .await
            .unwrap();
        stage
            .patch_cluster(json!({"spec": {"configuration": {"settle": "1s"}}}))
            .await;
        // A new agent has no cached credentials.
        let agents = stage.bed.agents().unwrap();
        agents.kill(None).await.unwrap();
        agents.start_again(None).await.unwrap();
        agents.wait_ready(1, SOON).await.unwrap();

        let worker = stage.machine_of("worker-1");
        let before = format!(
            "{}---\napiVersion: v1alpha1\nkind: LinkConfig\nname: eth7\nmtu: 9000\n\
             ---\napiVersion: v1alpha1\nkind: ExtensionServiceConfig\nname: vpn\nenvironment:\n  - KEY={MARK}\n",
            worker.config()
        );
        worker.reconfigure(before.clone(), ApplyMode::Now);
        let write = |name: &str, text: &str| {
            let path = stage.bed.state().join(name);
            std::fs::write(&path, utf16(text)).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let run = async |words: &[&str]| {
            let ran = stage.kubectl(words).await;
            assert!(
                ran.code == 0 && !format!("{ran:?}").contains(MARK),
                "{words:?}: {ran:?}"
            );
            ran.stdout
        };
        write("talenv.yaml", &format!("VPN: {MARK}\n"));
        let talconfig = write(
            "talconfig.yaml",
            "
clusterName: demo
talosVersion: v1.14.1
clusterPodNets: [10.244.0.0/16]
nodes:
- hostname: worker-1
  ignoreHostname: true
  networkInterfaces: [{interface: eth7, mtu: 9000}]
  extensionServices: [{name: vpn, environment: ['KEY=${VPN}']}]
",
        );
        let folder = tempfile::tempdir().unwrap();
        let private = folder.path().join("private.yaml");
        let private = private.to_str().unwrap();
        let public = write(
            "patches.yaml",
            &run(&[
                "ichor",
                "config",
                "import",
                &talconfig,
                "--secrets-file",
                private,
            ])
            .await,
        );
        let plan = run(&["ichor", "config", "plan", "-f", private, "-f", &public]).await;
        assert!(plan.contains("ExtensionServiceConfig vpn"), "{plan}");
        run(&["apply", "-f", private, "-f", &public]).await;

        let names = [
            "cluster-controlplane",
            "cluster-worker",
            "node-worker-1",
            "node-worker-1-secret",
        ];
        for name in names {
            until(stage, name, "Applied").await;
        }
        run(&["ichor", "config", "diff"]).await;
        assert!(
            run(&["ichor", "status", "tcp/cluster-worker"])
                .await
                .contains("worker-2")
        );
        for name in names {
            delete(stage, name).await;
        }
        until_unpatched(stage).await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        assert_eq!(worker.config(), before);
    });
}
