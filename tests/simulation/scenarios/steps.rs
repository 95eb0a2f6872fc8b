//! Small clusters without workloads, and the steps that their scenarios share.

use base64::Engine as _;
use ichor_api::names;
use serde_json::{Value, json};

use crate::api::resources::{
    BUDGET, CLUSTER, DEPLOYMENT, LEASE, MACHINE, NODE, POD, Resource, SECRET,
};
use crate::api::{Stored, text};
use crate::scenarios::scenario_with;
use crate::world::{Topology, World, workload};

/// An address of no machine, for which every machine's certificate is valid.
pub const FORWARDER: &str = "127.0.0.1";

/// Runs `test` on three control planes and the spare `cp-4`.
pub fn without_workers(test: impl AsyncFnOnce(&World) + Send) {
    without_workloads(Topology::AllPurpose, test);
}

/// Runs `test` on three control planes, the spare `cp-4` and two workers.
pub fn with_workers(test: impl AsyncFnOnce(&World) + Send) {
    without_workloads(Topology::Dedicated, test);
}

fn without_workloads(topology: Topology, test: impl AsyncFnOnce(&World) + Send) {
    scenario_with(
        topology,
        |options, _| {
            options.workers = options.workers.min(2);
            options.named.clear();
        },
        async |world| {
            delete(world, BUDGET, "db");
            delete(world, DEPLOYMENT, "db");
            for pod in pods_of(world, "db") {
                world.api.delete(POD, &pod, true);
            }
            test(world).await;
        },
    );
}

/// The calls that change a machine or its etcd, as `METHOD of MACHINE`.
pub fn changes(world: &World) -> Vec<String> {
    let calls = world.changing_requests().into_iter();
    calls
        .map(|call| format!("{} of {}", call.method, call.node))
        .collect()
}

#[track_caller]
pub fn assert_unchanged(world: &World) {
    assert_eq!(changes(world), [""; 0]);
}

/// The sorted names of etcd's voters.
pub fn voters(world: &World) -> Vec<String> {
    let voters = world.sim.etcd_view().unwrap().voters;
    let mut names: Vec<_> = voters.into_iter().map(|(name, _)| name).collect();
    names.sort();
    names
}

pub fn pods_of(world: &World, app: &str) -> Vec<Stored> {
    let mut pods = world.api.list(POD);
    pods.retain(|pod| pod["metadata"]["labels"]["app.kubernetes.io/name"] == app);
    pods
}

pub fn identity(world: &World, name: &str) -> Value {
    world.object(MACHINE, name).unwrap()["status"]["identity"].clone()
}

/// The spec of an approved TalosMachine for a simulated machine.
pub fn manifest(world: &World, name: &str) -> Value {
    let machine = world.machine(name);
    json!({
        "clusterRef": {"name": "demo"}, "role": machine.role, "address": machine.address(),
        "approved": true,
    })
}

/// Creates an object with annotations, or one that does not belong to the cluster `demo`.
pub fn create(world: &World, resource: Resource, name: &str, annotations: Value, spec: Value) {
    world.note(format_args!("user creates {} {name} {spec}", resource.kind));
    let object = json!({"metadata": {"name": name, "annotations": annotations}, "spec": spec});
    world.api.create(resource, "default", object);
}

/// Creates a second TalosCluster with the credentials of the first.
pub fn create_cluster(world: &World, name: &str) {
    let spec = world.cluster()["spec"].clone();
    create(world, CLUSTER, name, Value::Null, spec);
}

pub fn delete(world: &World, resource: Resource, name: &str) {
    world.note(format_args!("user deletes {} {name}", resource.kind));
    let object = world.object(resource, name).unwrap();
    world.api.delete(resource, &object, false);
}

pub fn delete_cluster(world: &World, name: &str) {
    world.annotate(CLUSTER, name, names::ALLOW_DELETE, "true");
    delete(world, CLUSTER, name);
}

/// Deletes a TalosMachine without changing its machine.
pub fn unmanage(world: &World, name: &str) {
    world.edit(MACHINE, name, json!({"metadata": {"finalizers": null}}));
    if world.object(MACHINE, name).is_some() {
        delete(world, MACHINE, name);
    }
}

/// Creates or replaces a Secret with one key.
pub fn put_secret(world: &World, name: &str, purpose: &str, key: &str, value: &str) {
    if world.object(SECRET, name).is_some() {
        delete(world, SECRET, name);
    }
    let secret = json!({
        "metadata": {"name": name, "labels": {names::CREDENTIALS: purpose}},
        "data": {key: base64::engine::general_purpose::STANDARD.encode(value)},
    });
    world.api.create(SECRET, "default", secret);
}

/// Kills every agent. The kubelets start them again.
pub fn crash_agents(world: &World) {
    world.note("the agents crash");
    for pod in pods_of(world, names::AGENT_APP) {
        world.agents.crash(pod.uid());
    }
}

/// Runs a Deployment with one pod on `node`, and waits until the pod is ready.
pub async fn run_on(world: &World, name: &str, node: &str) {
    let mut deployment = workload(name, Some(1));
    deployment["spec"]["template"]["spec"]["nodeName"] = node.into();
    world.api.create(DEPLOYMENT, "default", deployment);
    let is_ready = || pods_of(world, name).iter().any(|pod| pod.is_ready());
    world.until(1, "the pod is ready", is_ready).await;
}

/// Configures `cp-4` as talosctl would, without a TalosMachine.
pub async fn configure_spare(world: &World) {
    world.machine("cp-4").join().await.unwrap();
    let is_up = || world.is_healthy(world.machine("cp-4"));
    world.until(5, "cp-4 is up", is_up).await;
}

/// Makes `cp-4` the fourth managed voter.
pub async fn adopt_spare(world: &World) {
    configure_spare(world).await;
    world.declare("cp-4", true);
    healthy(world, "cp-4").await;
}

/// Waits for a condition with this type, status and reason whose message contains `part`, and
/// returns the message.
pub async fn condition(
    world: &World,
    resource: Resource,
    name: &str,
    [kind, status, reason]: [&str; 3],
    part: &str,
) -> String {
    let find = || {
        let object = world.object(resource, name)?;
        let found = object.condition(kind);
        let message = text(&found["message"]);
        (found["status"] == status && found["reason"] == reason && message.contains(part))
            .then(|| message.to_owned())
    };
    let what = format!("{kind} of {name} is {status}/{reason}: {part}");
    world.until(30, &what, || find().is_some()).await;
    find().unwrap()
}

pub async fn ready(world: &World, name: &str, status: &str, reason: &str) -> String {
    condition(world, MACHINE, name, ["Ready", status, reason], "").await
}

pub async fn healthy(world: &World, name: &str) {
    ready(world, name, "True", "Healthy").await;
}

/// Waits until the removal of `name` is blocked for `reason`, and returns the message.
pub async fn blocked(world: &World, name: &str, reason: &str) -> String {
    condition(world, MACHINE, name, ["Removal", "False", reason], "").await
}

pub async fn cordoned(world: &World, name: &str, wanted: bool) {
    let holds = || (world.object(NODE, name).unwrap()["spec"]["unschedulable"] == true) == wanted;
    let what = format!("the cordon of {name} is {wanted}");
    world.until(5, &what, holds).await;
}

pub async fn unlocked(world: &World) {
    let is_free = || {
        let lease = world.object(LEASE, "ichor-demo");
        lease.is_none_or(|lease| text(&lease["spec"]["holderIdentity"]).is_empty())
    };
    world.until(10, "the lock is released", is_free).await;
}
