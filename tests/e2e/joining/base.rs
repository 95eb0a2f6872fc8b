//! A cluster without its old tool: the join Secret comes from the running machines.

use ichor_bed::bed::objects::{CLUSTER, CONFIGURATIONS};
use ichor_bed::docs;
use ichor_talos::ApplyMode;
use ichor_test_env::patches::{delete, patches, until, until_unpatched};
use ichor_test_env::with_env;
use serde_json::json;

use crate::beds;

const SHARED: &str = "---\napiVersion: v1alpha1\nkind: SysfsConfig\nparams: {shared: '1'}\n";
const OWN: &str = "---\napiVersion: v1alpha1\nkind: LinkConfig\nname: eth7\naddresses: [{address: 198.51.100.1/24}]\n";

#[test]
fn a_machine_joins_with_the_base_that_an_import_derives_from_running_machines() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let (folder, node) = (tempfile::tempdir().unwrap(), env.machine_of("worker-1"));
        let original = node.config();
        let joining = env.machine_of("worker-2");
        let earlier = joining.config();
        let running = format!("{original}{SHARED}{OWN}");
        node.reconfigure(running.clone(), ApplyMode::Now);
        std::fs::write(folder.path().join("worker-1.yaml"), &running).unwrap();
        let run = async |line: &str| {
            let line = format!("cd {} && {line}", folder.path().display());
            let ran = env.types(&line, "", "").await;
            assert_eq!(ran.code, 0, "{line}: {ran:?}");
        };
        run(&format!("kubectl ichor config import --rendered worker-1.yaml --of {CLUSTER} --base-dir base >patches.yaml")).await;
        for command in docs::section("docs/machines.md", "Create the join Secret").unwrap() {
            run(&command).await;
        }

        let settle = json!({"spec": {"configuration": {"settle": "1s"}}});
        env.patch_cluster(settle).await;
        run("kubectl apply -f patches.yaml").await;
        until(env, "worker", "Applied").await;
        until(env, "machine-worker-1", "Applied").await;
        assert_eq!(node.config(), running);
        // The base has no install disk, and the disk of worker-1 is in that machine's patch.
        let disk = "{apiVersion: v1alpha1, kind: UnattendedInstallConfig, provisioning: {diskSelector: {match: disk.dev_path == \"/dev/sda\"}}}";
        run(&format!("echo '{disk}' | kubectl ichor config import - --role worker --of {CLUSTER} | kubectl apply -f -")).await;

        env.delete("worker-2").await;
        env.gone("worker-2").await;
        let mut object = env.object("worker-2", true);
        object["spec"]["join"] = json!("Any");
        env.create(object).await;
        env.until_machine("worker-2", "join", |machine| {
            let reason = machine.condition("Ready").map(|ready| &ready.reason);
            let is_healthy = reason.is_some_and(|reason| reason.as_str() == "Healthy");
            is_healthy.then_some(()).ok_or(format!("{reason:?}"))
        })
        .await;
        let joined = joining.config();
        assert!(joined.contains("shared") && !joined.contains("198.51.100.1"));

        // Emptying an imported patch removes its settings, unlike deleting it.
        for command in docs::section("docs/adopt.md", "Remove imported settings").unwrap() {
            run(&command.replace("NAME", "worker")).await;
        }
        assert!(!node.config().contains("shared") && !joining.config().contains("shared"));

        for patch in patches(env)
            .list(&kube::api::ListParams::default())
            .await
            .unwrap()
        {
            delete(env, &patch.metadata.name.unwrap()).await;
        }
        until_unpatched(env).await;
        let diff = env.kubectl(&["ichor", "config", "diff"]).await;
        assert!(
            diff.code == 0 && diff.stdout.contains("LinkConfig eth7"),
            "{diff:?}"
        );
        let secret = json!({"spec": {"talos": {"configSecretRef": {"name": CONFIGURATIONS}}}});
        env.patch_cluster(secret).await;
        run("kubectl delete secret talos-base").await;
        node.reconfigure(original, ApplyMode::Now);
        joining.reconfigure(earlier, ApplyMode::Now);
        env.until_machine("worker-1", "forget the removed link", |machine| {
            let left = ichor_machine_config::remembered(machine);
            left.is_empty().then_some(()).ok_or(format!("{left:?}"))
        })
        .await;
    });
}
