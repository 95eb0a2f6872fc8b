//! Tests a migration from the import to the adoption, with files as Windows PowerShell saves them.

use ichor_bed::bed::objects::{NAMESPACE, TALOSCONFIG};
use ichor_bed::secrets::MARK;
use ichor_talos::ApplyMode;
use ichor_test_env::patches::{delete, until, until_unpatched};
use ichor_test_env::{SOON, with_env};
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
    with_env(&beds::SHARED_ETCD, async |env| {
        let talosconfig = ByteString(utf16(&env.bed.sim().talosconfig().unwrap()));
        let secrets: Api<Secret> = Api::namespaced(env.admin.clone(), NAMESPACE);
        let data = Patch::Merge(json!({"data": {"talosconfig": talosconfig}}));
        secrets
            .patch(TALOSCONFIG, &PatchParams::default(), &data)
            .await
            .unwrap();
        env.patch_cluster(json!({"spec": {"configuration": {"settle": "1s"}}}))
            .await;
        // A new agent has no cached credentials.
        let agents = env.bed.agents().unwrap();
        agents.kill(None).await.unwrap();
        agents.start_again(None).await.unwrap();
        agents.wait_ready(1, SOON).await.unwrap();

        let worker = env.machine_of("worker-1");
        let before = format!(
            "{}---\napiVersion: v1alpha1\nkind: LinkConfig\nname: eth7\nmtu: 9000\n\
             ---\napiVersion: v1alpha1\nkind: ExtensionServiceConfig\nname: vpn\nenvironment:\n  - KEY={MARK}\n",
            worker.config()
        );
        worker.reconfigure(before.clone(), ApplyMode::Now);
        let write = |name: &str, text: &str| {
            let path = env.bed.state().join(name);
            std::fs::write(&path, utf16(text)).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let run = async |words: &[&str]| {
            let ran = env.kubectl(words).await;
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
            until(env, name, "Applied").await;
        }
        run(&["ichor", "config", "diff"]).await;
        assert!(
            run(&["ichor", "status", "tcp/cluster-worker"])
                .await
                .contains("worker-2")
        );
        for name in names {
            delete(env, name).await;
        }
        until_unpatched(env).await;
        assert_eq!(env.changing_calls(), [""; 0]);
        assert_eq!(worker.config(), before);
    });
}
