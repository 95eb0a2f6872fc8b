//! Tests the advice for duplicate clusters, cluster deletion and abandoned removals.

use ichor_api::conditions::{ClusterReason as Cluster, MachineReadyReason as Machine};
use ichor_api::names;
use ichor_bed::controlplane::users::Context;
use ichor_test_env::TestEnv;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::{Api, Resource as _};
use serde_json::{Value, json};

use super::{Act, Play, Why, play};

#[test]
fn why_resolves_duplicate_and_terminating_clusters() {
    play(Act::Cluster, async |play| {
        let env = play.env;
        play.delete_blocked("worker-1").await;
        let finalizers = json!({"metadata": {"finalizers": null}});
        env.patch("worker-1", finalizers).await;
        play.fix("worker-1", Why::Cluster(Cluster::AbandonedRemoval))
            .await;

        let spec = json!({
            "controlPlane": {"count": 3},
            "talos": {"credentialsSecretRef": {"name": "demo-talosconfig"}},
        });
        create(env, "twin", &spec).await;
        for name in &env.voters {
            declare(env, "twin", name, true).await;
        }
        play.fix("twin", Why::Cluster(Cluster::DuplicateCluster))
            .await;
        owned(play, &spec).await;
        own(play, spec).await;

        let rejected = json!({"spec": {"rejected": true}});
        env.patch(&env.spare, rejected).await;
        play.fix(&env.spare, Why::Machine(Machine::Rejected)).await;
    });
}

async fn create(env: &TestEnv, name: &str, spec: &Value) {
    let cluster = json!({"metadata": {"name": name}, "spec": spec});
    let cluster = serde_json::from_value(cluster).unwrap();
    let params = PostParams::default();
    env.clusters().create(&params, &cluster).await.unwrap();
}

/// Creates a second TalosMachine for `name`, in another cluster.
async fn declare(env: &TestEnv, cluster: &str, name: &str, approved: bool) {
    let mut object = env.object(name, approved);
    object["metadata"]["name"] = json!(format!("{cluster}-{name}"));
    object["spec"]["clusterRef"]["name"] = json!(cluster);
    env.create(object).await;
}

async fn kubeconfig(env: &TestEnv, url: &str) {
    let plane = env.bed.control_plane();
    let context = Context::new("admin", "admin", url);
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "own", "labels": {names::CREDENTIALS: "kubernetes"}},
        "stringData": {"kubeconfig": plane.kubeconfig(&[context]).unwrap()},
    });
    let secrets: Api<Secret> = Api::default_namespaced(env.admin.clone());
    let params = PatchParams::apply("test");
    let secret = Patch::Apply(secret);
    secrets.patch("own", &params, &secret).await.unwrap();
}

/// A cluster that is garbage collected with its owner but lacks allow-delete.
async fn owned(play: &Play<'_>, spec: &Value) {
    let (env, name) = (play.env, "owned");
    create(env, name, spec).await;
    declare(env, name, &env.spare, false).await;
    play.fix(name, Why::Cluster(Cluster::NoMachines)).await;

    let owners: Api<ConfigMap> = Api::default_namespaced(env.admin.clone());
    let owner = serde_json::from_value(json!({"metadata": {"name": "owner"}})).unwrap();
    let owner = owners.create(&PostParams::default(), &owner).await.unwrap();
    let owner = owner.controller_owner_ref(&()).unwrap();
    for metadata in [
        json!({"annotations": {names::ALLOW_DELETE: "true"}}),
        json!({"ownerReferences": [owner]}),
        json!({"annotations": {names::ALLOW_DELETE: null}}),
    ] {
        patch(env, name, json!({"metadata": metadata})).await;
    }
    // Another controller's finalizer holds the machine.
    let machine = format!("{name}-{}", env.spare);
    let finalizers = [names::MACHINE_FINALIZER, "example.org/reader"];
    let held = json!({"metadata": {"finalizers": finalizers}});
    env.patch(&machine, held).await;
    let params = DeleteParams::default();
    owners.delete("owner", &params).await.unwrap();
    play.fix(name, Why::Cluster(Cluster::Held)).await;
    let tearing = Why::Cluster(Cluster::TearingDown);
    play.told(name, tearing).await;
    let freed = json!({"metadata": {"finalizers": null}});
    env.patch(&machine, freed).await;
    play.ended(name, tearing).await;
}

/// A cluster with the Reset policy that turns out to be the agent's own.
async fn own(play: &Play<'_>, mut spec: Value) {
    let (env, name) = (play.env, "own");
    kubeconfig(env, "https://127.0.0.1:1").await;
    spec["kubernetes"] = json!({"credentialsSecretRef": {"name": "own"}});
    spec["deletionPolicy"] = json!("Reset");
    create(env, name, &spec).await;
    // Wait for the agent to adopt the cluster. Otherwise it would be deleted immediately.
    play.told(name, Why::Cluster(Cluster::NoMachines)).await;
    let allow = json!({"metadata": {"annotations": {names::ALLOW_DELETE: "true"}}});
    patch(env, name, allow).await;
    let params = DeleteParams::default();
    env.clusters().delete(name, &params).await.unwrap();
    let unreachable = Why::Cluster(Cluster::KubernetesUnreachable);
    play.told(name, unreachable).await;
    kubeconfig(env, env.bed.control_plane().url()).await;
    play.ended(name, unreachable).await;
    play.fix(name, Why::Cluster(Cluster::OwnCluster)).await;
}

async fn patch(env: &TestEnv, name: &str, patch: Value) {
    let (clusters, params) = (env.clusters(), PatchParams::default());
    let patch = Patch::Merge(patch);
    clusters.patch(name, &params, &patch).await.unwrap();
}
