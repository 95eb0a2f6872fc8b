//! A wipe needs consent for the files that no PersistentVolume reveals, and for nothing else.

use ichor_api::names::ACCEPT_DATA_LOSS;
use ichor_talos::ApplyMode;
use serde_json::{Value, json};

use crate::api::resources::{LONGHORN_NODE, MACHINE, POD, VOLUME};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::{
    assert_mentions, bind_volume, blocked, create, delete, is_cordoned, on_workers, prints, run_pod,
};
use crate::world::World;

/// The part of a pod that mounts `path`.
pub fn mounting(path: &str, is_read_only: bool) -> Value {
    let mount = json!({"name": "host", "mountPath": "/data", "readOnly": is_read_only});
    json!({"spec": {
        "volumes": [{"name": "host", "hostPath": {"path": path}}],
        "containers": [{"name": "main", "volumeMounts": [mount]}],
    }})
}

/// Creates the claimed PersistentVolume `default/NAME` in a directory of `node`.
pub fn claim(world: &World, name: &str, node: &str, path: &str) {
    let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    let spec = json!({
        "local": {"path": path}, "claimRef": {"namespace": "default", "name": name},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}},
    });
    let volume = json!({"metadata": {"name": name}, "spec": spec});
    let volume = world.api.create(VOLUME, "", volume);
    world
        .api
        .patch(VOLUME, &volume, &json!({"status": {"phase": "Bound"}}));
    world.machine(node).write_file(&format!("{path}/table"));
}

async fn run_daemon(world: &World, name: &str, path: &str, is_read_only: bool) {
    let mut pod = mounting(path, is_read_only);
    let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": name, "uid": name, "controller": true});
    pod["metadata"] = json!({"ownerReferences": [owner]});
    run_pod(world, name, "worker-1", pod).await;
}

#[test]
fn a_host_path_directory_needs_consent_even_after_its_pod_is_gone() {
    on_workers(2, async |world| {
        world
            .machine("worker-1")
            .write_file("/var/lib/app/data/table");
        run_pod(
            world,
            "app",
            "worker-1",
            mounting("/var/lib/app/data", false),
        )
        .await;
        // Neither of these owns the directory.
        run_daemon(world, "exporter", "/var", false).await;
        run_daemon(world, "backup", "/var/lib/app", true).await;
        remove(world, "worker-1");
        let message = blocked(world, "worker-1", "LocalData").await;
        assert_mentions(&message, &["worker-1:/var/lib/app", "default/app"]);
        assert!(!is_cordoned(world, "worker-1"));

        delete(world, POD, "app");
        // A short name is that of a claim.
        world.annotate(MACHINE, "worker-1", ACCEPT_DATA_LOSS, "app");
        clock::minutes(5).await;
        assert_eq!(world.calls("Reset"), [""; 0]);
        let consent = "kubectl ichor remove worker-1 --accept-data-loss=worker-1:/var/lib/app";
        world.types(consent).await;
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn the_plan_names_a_directory_within_minutes_and_its_advice_works() {
    on_workers(2, async |world| {
        world.machine("worker-1").write_file("/var/mnt/a,b/table");
        clock::minutes(7).await;
        prints(
            world,
            "kubectl ichor plan remove worker-1",
            4,
            &["worker-1:/var/mnt/a_b"],
        )
        .await;
        prints(world, "kubectl ichor plan remove worker-2", 0, &["Yes:"]).await;
        let refused = world.run_command("kubectl ichor remove worker-1").await;
        world
            .types(refused.stderr.lines().last().unwrap().trim())
            .await;
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn the_directories_of_talos_daemon_sets_and_judged_stores_need_no_consent() {
    on_workers(2, async |world| {
        let machine = world.machine("worker-1");
        let file = json!({"op": "create", "path": "/etc/app/app.conf", "content": ""});
        let mut documents = ichor_fake_talos::documents(&machine.config()).to_vec();
        documents[0]["machine"]["files"] = json!([file]);
        let texts: Vec<_> = documents.iter().map(Value::to_string).collect();
        machine.reconfigure(texts.join("\n---\n"), ApplyMode::Now);
        for path in [
            "/var/etc/app/app.conf",
            "/var/lib/kubelet/state",
            "/var/log/pods/app.log",
            "/var/lib/calico/nodename",
            "/var/lib/longhorn/engine-binaries/longhorn",
            "/var/storage/longhorn-disk.cfg",
        ] {
            world.machine("worker-1").write_file(path);
        }
        machine.write_file("/var/local/empty/tree/");
        run_daemon(world, "calico", "/var/lib/calico", false).await;
        let mut manager = mounting("/var/lib/longhorn/engine-binaries", false);
        let owner = json!({"apiVersion": "longhorn.io/v1beta2", "kind": "InstanceManager", "name": "a", "uid": "a", "controller": true});
        manager["metadata"] = json!({"ownerReferences": [owner]});
        run_pod(world, "instance-manager", "worker-1", manager).await;
        run_daemon(world, "longhorn-manager", "/var/lib/longhorn/", false).await;
        let disks = json!({"disks": {"default": {"path": "/var/storage/"}}});
        create(world, LONGHORN_NODE, "worker-1", Value::Null, disks);
        clock::minutes(7).await;
        let unchecked = ["Not checked", "worker-1:/var/lib/calico"];
        prints(world, "kubectl ichor plan remove worker-1", 0, &unchecked).await;
        world.types("kubectl ichor remove worker-1").await;
        world.gone(MACHINE, "worker-1").await;
    });
}

#[test]
fn a_directory_of_claims_needs_only_their_consent_unless_it_has_other_files() {
    on_workers(2, async |world| {
        claim(world, "db", "worker-1", "/var/volumes/db");
        // This volume is on whichever Node its pod last ran.
        bind_volume(
            world,
            json!({"hostPath": {"path": "/var/volumes/anywhere"}}),
        );
        world
            .machine("worker-1")
            .write_file("/var/volumes/anywhere/table");
        let stray = "/var/volumes/stray/table";
        world.machine("worker-1").write_file(stray);
        remove(world, "worker-1");
        let message = blocked(world, "worker-1", "LocalData").await;
        assert_mentions(
            &message,
            &["default/db", "default/stored", "worker-1:/var/volumes"],
        );
        world.annotate(MACHINE, "worker-1", ACCEPT_DATA_LOSS, "db,stored");
        clock::minutes(3).await;
        assert_eq!(world.calls("Reset"), [""; 0]);
        world.machine("worker-1").remove_file(stray);
        world.gone(MACHINE, "worker-1").await;
    });
}
