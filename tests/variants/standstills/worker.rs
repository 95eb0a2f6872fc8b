//! Tests the advice for identity, credential and lock problems.

use ichor_api::conditions::{
    BlockedReason as Removal, ClusterReason as Cluster, MachineReadyReason as Machine,
};
use ichor_api::{TalosMachine, names};
use ichor_bed::bed::AGENT_NODE;
use ichor_bed::bed::objects::CLUSTER;
use ichor_bed::wait::until;
use ichor_test_env::{SOON, TestEnv, WORK};
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use serde_json::{Value, json};

use super::{Act, Play, Why, command, play};

/// Makes a write that admission would deny, by temporarily deleting the webhook.
async fn unguarded(env: &TestEnv, write: impl AsyncFn() -> kube::Result<()>) {
    let webhooks: Api<ValidatingWebhookConfiguration> = Api::all(env.admin.clone());
    let mut webhook = webhooks.get("ichor").await.unwrap();
    webhooks
        .delete("ichor", &DeleteParams::default())
        .await
        .unwrap();
    let write = async || write().await.map_err(|error| error.to_string());
    let written = until(SOON, "admission to be gone", write).await;
    webhook.metadata.resource_version = None;
    let params = PostParams::default();
    webhooks.create(&params, &webhook).await.unwrap();
    written.unwrap();
}

#[test]
fn why_resolves_problems_with_a_worker_object() {
    play(Act::Worker, async |play| {
        // Create this first, so that it is older than the objects that cancellations recreate.
        let mut ghost = play.env.object("worker-4", true);
        ghost["metadata"]["name"] = json!("ghost");
        ghost["spec"]["clusterRef"]["name"] = json!("elsewhere");
        play.env.create(ghost).await;
        objects(play).await;
        removal(play).await;
        credentials(play).await;
        owners(play).await;
    });
}

/// Machines that are not being removed.
async fn objects(play: &Play<'_>) {
    let env = play.env;
    let one = "worker-3";
    env.machine_of(one).tell_hardware_uuid(None);
    play.record(one, json!({"hardwareUUID": null})).await;
    play.fix(one, Why::Machine(Machine::NoHardwareUUID)).await;
    play.record(one, json!({"clusterUID": "another"})).await;
    play.fix(one, Why::Machine(Machine::ClusterReplaced)).await;
    let nodes: Api<Node> = env.nodes();
    nodes.delete(one, &DeleteParams::default()).await.unwrap();
    play.fix(one, Why::Machine(Machine::NodeNotReady)).await;

    let mut twin = env.object(one, true);
    twin["metadata"]["name"] = json!("twin");
    unguarded(env, async || env.try_create(twin.clone()).await.map(drop)).await;
    let address = env.machine_of(one).address();
    let editor = format!("sed -i s/{address}/127.0.2.9/");
    let why = Why::Machine(Machine::DuplicateAddress);
    play.edit("twin", why, &editor).await;

    // A wrong role, detected both before and after the machine is adopted.
    let identity = env.machine("worker-4").await.identity();
    env.unmanage("worker-4").await;
    let mut object = env.object("worker-4", true);
    object["spec"]["role"] = json!("controlplane");
    env.create(object.clone()).await;
    let why = Why::Machine(Machine::RoleMismatch);
    play.fix("worker-4", why).await;
    env.create(object).await;
    play.told("worker-4", why).await;
    play.record("worker-4", serde_json::to_value(identity).unwrap())
        .await;
    env.delete("worker-4").await;
    let why = Why::Removal(Removal::RoleMismatch);
    play.fix("worker-4", why).await;
}

/// One removal, with a blocked drain to keep it from finishing.
async fn removal(play: &Play<'_>) {
    let (env, name) = (play.env, "worker-1");
    let node_name = json!({"spec": {"nodeName": AGENT_NODE}});
    env.patch(name, node_name).await;
    let mismatch = Why::Machine(Machine::IdentityMismatch);
    play.told(name, mismatch).await;
    env.delete(name).await;
    play.fix(name, Why::Removal(Removal::NodeUnknown)).await;
    play.edit(name, mismatch, "sed -i /nodeName:/d").await;

    play.delete_blocked(name).await;
    play.record(name, json!({"nodeID": "another"})).await;
    play.fix(name, Why::Removal(Removal::Reinstalled)).await;
    let seen = |machine: &TalosMachine| match machine.identity().node_id {
        Some(id) if id != "another" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    env.until_machine(name, "be looked at again", seen).await;
    env.delete(name).await;
    env.stands(name, "DrainFailed").await;

    env.annotate(name, names::ALLOW_DELETE, None).await;
    play.fix(name, Why::Removal(Removal::Held)).await;
    play.record(name, json!({"clusterUID": "another"})).await;
    let why = Why::Removal(Removal::ClusterReplaced);
    play.fix(name, why).await;
    env.machine_of(name).tell_hardware_uuid(None);
    play.record(name, json!({"hardwareUUID": null})).await;
    play.fix(name, Why::Removal(Removal::NoHardwareUUID)).await;

    let (old, new) = (
        env.machine_of(name).address(),
        env.bed.sim().spare_address(),
    );
    env.machine_of(name).change_address(new).await.unwrap();
    let other = env.machine_of("worker-3");
    other.change_address(old).await.unwrap();
    let editor = format!("sed -i s/{old}/{new}/");
    let why = Why::Removal(Removal::IdentityMismatch);
    play.edit(name, why, &editor).await;
    // Otherwise worker-3 is unavailable, and a later removal stops at the last-worker rule.
    env.patch("worker-3", json!({"spec": {"address": old}}))
        .await;

    local_volume(env, name).await;
    let why = Why::Removal(Removal::LocalData);
    let remove = command(&play.told(name, why).await);
    let answers = format!("lose it\n{name}\n");
    let ran = env.types(&remove, &answers, "false").await;
    assert_eq!(ran.code, 0, "{ran:?}");
    play.ended(name, why).await;
    env.stands(name, "DrainFailed").await;
}

/// A claim bound to a volume that only this Node can access.
async fn local_volume(env: &TestEnv, node: &str) {
    let volumes: Api<PersistentVolume> = Api::all(env.admin.clone());
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(env.admin.clone(), WORK);
    let volume = json!({
        "metadata": {"name": "only-copy"},
        "spec": {
            "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"],
            "claimRef": {"namespace": WORK, "name": "data"},
            "local": {"path": "/var/mnt/data"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
                {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]}},
        },
    });
    let claim = json!({
        "metadata": {"name": "data"},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": "",
            "volumeName": "only-copy",
            "resources": {"requests": {"storage": "1Gi"}},
        },
    });
    let volume = serde_json::from_value(volume).unwrap();
    let claim = serde_json::from_value(claim).unwrap();
    let params = PostParams::default();
    volumes.create(&params, &volume).await.unwrap();
    claims.create(&params, &claim).await.unwrap();
}

/// With the Secret missing, `why` suggests `doctor`, which prints the commands that fix it.
async fn credentials(play: &Play<'_>) {
    let env = play.env;
    let secret = json!({"spec": {"talos": {"credentialsSecretRef": {"name": "renewed"}}}});
    env.patch_cluster(secret).await;
    let all = [
        (CLUSTER, Why::Cluster(Cluster::CredentialsInvalid)),
        ("worker-2", Why::Machine(Machine::CredentialsInvalid)),
        ("worker-1", Why::Removal(Removal::CredentialsInvalid)),
    ];
    for (name, why) in all {
        let said = play.told(name, why).await;
        assert_eq!(command(&said), "kubectl ichor doctor");
    }
    let said = env.kubectl(&["ichor", "doctor"]).await.stdout;
    assert!(said.contains("ok       resources and roles"), "{said}");
    let commands = said.lines().map(str::trim);
    let mut commands = commands.skip_while(|line| !line.contains(" config new "));
    let made = commands.next().unwrap();
    assert!(
        made.ends_with(" --roles os:admin --crt-ttl 43800h ichor.talosconfig &&"),
        "{said}"
    );
    let folder = tempfile::tempdir().unwrap();
    let talosconfig = env.bed.sim().talosconfig().unwrap();
    std::fs::write(folder.path().join("ichor.talosconfig"), talosconfig).unwrap();
    let rest: Vec<&str> = commands.take(3).collect();
    let line = format!("cd {} && {}", folder.path().display(), rest.join("\n"));
    let ran = env.types(&line, "", "false").await;
    assert_eq!(ran.code, 0, "{line}\n{ran:?}");
    for (name, why) in all {
        play.ended(name, why).await;
    }
}

/// Two objects for one machine, and one without a cluster.
async fn owners(play: &Play<'_>) {
    let (env, name) = (play.env, "worker-1");
    env.stands(name, "DrainFailed").await;
    env.delete("worker-2").await;
    let waits = Why::Removal(Removal::ClusterLockHeld);
    play.told("worker-2", waits).await;

    let identity: Value = json!({"nodeID": env.machine(name).await.identity().node_id});
    play.record("ghost", identity).await;
    let why = Why::Removal(Removal::DuplicateMachine);
    play.fix(name, why).await;
    // Admission reserves the name until the agent has decided not to recreate the object.
    let is_canceled = async || {
        let cluster = env.clusters().get(CLUSTER).await.unwrap();
        let saved = cluster.status.unwrap().taken_back;
        saved.is_empty().then_some(()).ok_or(format!("{saved:?}"))
    };
    env.wait("the cancellation to finish", is_canceled).await;
    env.create(env.object(name, true)).await;
    let why = Why::Machine(Machine::DuplicateMachine);
    play.fix(name, why).await;
    play.ended("worker-2", waits).await;

    play.told("ghost", Why::Machine(Machine::ClusterMissing))
        .await;
    env.delete("ghost").await;
    play.fix("ghost", Why::Removal(Removal::ClusterMissing))
        .await;
    play.ended("ghost", Why::Machine(Machine::ClusterMissing))
        .await;
}
