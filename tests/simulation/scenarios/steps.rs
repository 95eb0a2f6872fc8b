//! Small clusters without workloads, and the steps that their scenarios share.

use std::sync::{Arc, Mutex};

use base64::Engine as _;
use ichor_api::TalosMachine;
use ichor_api::names;
use ichor_fake_talos::TalosVersion::V1_14;
use serde_json::{Value, json};

use super::configuration::fixture::on_cluster;
use crate::api::resources::{
    BUDGET, CEPH_CLUSTER, CLAIM, CLUSTER, DEPLOYMENT, LEASE, MACHINE, NODE, PATCH, POD, Resource,
    SECRET, VOLUME,
};
use crate::api::{RequestFault, Stored, items, merge, text};
use crate::cases::procedures::remove;
use crate::clock;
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

#[track_caller]
pub fn assert_mentions(message: &str, parts: &[&str]) {
    for part in parts {
        assert!(message.contains(part), "{part:?} is not in: {message}");
    }
}

/// The holder of the cluster lock, or the empty string.
pub fn holder(world: &World) -> String {
    let lease = world.object(LEASE, "ichor-demo");
    lease.map_or(String::new(), |lease| {
        text(&lease["spec"]["holderIdentity"]).to_owned()
    })
}

pub fn is_cordoned(world: &World, name: &str) -> bool {
    world.object(NODE, name).unwrap()["spec"]["unschedulable"] == true
}

/// Runs a pod whose owner does not replace it. `patch` is merged into the pod.
pub async fn run_pod(world: &World, name: &str, node: &str, patch: Value) {
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": "owner", "controller": true});
    let mut pod = json!({
        "metadata": {"name": name, "labels": {"app": name}, "ownerReferences": [owner]},
        "spec": {"nodeName": node, "containers": [{"name": "main"}]},
    });
    merge(&mut pod, &patch);
    world.api.create(POD, "default", pod);
    let is_ready = || world.object(POD, name).unwrap().is_ready();
    world.until(1, "the pod is ready", is_ready).await;
}

/// Runs the pod `on-NODE` under the PodDisruptionBudget `budget-NODE`, which allows no eviction.
pub async fn protect(world: &World, node: &str) {
    let (pod, name) = (format!("on-{node}"), format!("budget-{node}"));
    let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"app": pod}}});
    world.api.create(
        BUDGET,
        "default",
        json!({"metadata": {"name": name}, "spec": spec}),
    );
    run_pod(world, &pod, node, json!({})).await;
}

/// Begins a removal whose drain is blocked until [`free`].
pub async fn remove_blocked(world: &World, name: &str) {
    protect(world, name).await;
    remove(world, name);
    blocked(world, name, "DrainFailed").await;
}

pub fn free(world: &World, node: &str) {
    delete(world, BUDGET, &format!("budget-{node}"));
}

/// Waits until a canceled removal has replaced `old` with an equivalent object that is Ready.
pub async fn managed_again(world: &World, old: &Stored) {
    recreated(world, old).await;
    world.machine_with(old.name(), "Ready", "Healthy").await;
}

/// Like [`managed_again`], for an object that need not become Ready.
pub async fn recreated(world: &World, old: &Stored) {
    let identity = |machine: &Stored| machine["status"]["identity"].clone();
    let is_new = || {
        let found = world.object(MACHINE, old.name());
        found.is_some_and(|new| new.uid() != old.uid() && !identity(&new)["nodeID"].is_null())
    };
    world
        .until(10, "the machine is created again", is_new)
        .await;
    let new = world.object(MACHINE, old.name()).unwrap();
    assert!(items(&new["metadata"]["finalizers"]).contains(&names::MACHINE_FINALIZER.into()));
    assert_eq!(identity(&new), identity(old));
    // Parsing fills in the defaults.
    let parse = |object: &Stored| serde_json::from_str::<TalosMachine>(object.json()).unwrap();
    assert_eq!(parse(&new).spec, parse(old).spec);
    for annotation in [names::ALLOW_DELETE, names::CANCEL_REMOVAL] {
        assert!(new["metadata"]["annotations"][annotation].is_null());
    }
}

/// Runs `test` on the smallest cluster with this many workers. The agents run on its control plane.
pub fn on_workers(workers: usize, test: impl AsyncFnOnce(&World) + Send) {
    on_cluster(Topology::Single, workers, V1_14, test);
}

/// Applies `fault` to the first `times` requests that match each pattern of the form `METHOD URL`.
/// Replaces earlier faults, and returns a function that counts the requests that have matched.
pub fn fail_requests(
    world: &World,
    patterns: &[&str],
    fault: RequestFault,
    times: usize,
) -> impl Fn() -> usize + use<> {
    let patterns = regex::RegexSet::new(patterns).unwrap();
    let counts = Arc::new(Mutex::new(vec![0; patterns.len()]));
    let shared = counts.clone();
    world.api.intercept(move |request| {
        let line = format!("{} {}", request.method(), request.uri());
        let count = &mut shared.lock().unwrap()[patterns.matches(&line).iter().next()?];
        (*count < times).then(|| {
            *count += 1;
            fault.clone()
        })
    });
    move || counts.lock().unwrap().iter().sum()
}

pub fn end_request_faults(world: &World) {
    world.api.intercept(|_| None);
}

/// The exit code of `kubectl ichor plan ARGUMENTS`, and the result of one rule.
pub async fn planned(world: &World, arguments: &str, rule: &str) -> (u8, Value) {
    let output = world
        .run_command(&format!("kubectl ichor plan {arguments} -o json"))
        .await;
    let plan: Value = serde_json::from_str(&output.stdout).unwrap();
    let check = items(&plan["checks"])
        .iter()
        .find(|check| check["rule"] == rule);
    (output.code, check.expect(rule).clone())
}

/// Runs a command, and checks its exit code and parts of its output, regardless of line breaks.
pub async fn prints(world: &World, line: &str, code: u8, parts: &[&str]) {
    let output = world.run_command(line).await;
    assert_eq!(output.code, code, "{line}");
    assert_mentions(
        &output
            .text()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" "),
        parts,
    );
}

/// Creates the object `stored`, with the status that its own controller would write.
pub fn store(world: &World, resource: Resource, spec: Value, status: Value) {
    let namespace = if resource.is_namespaced {
        "default"
    } else {
        ""
    };
    let object = world.api.create(
        resource,
        namespace,
        json!({"metadata": {"name": "stored"}, "spec": spec}),
    );
    world
        .api
        .patch(resource, &object, &json!({"status": status}));
}

/// Creates the PersistentVolume `stored`, bound to the claim `default/stored`.
pub fn bind_volume(world: &World, mut spec: Value) {
    spec["claimRef"] = json!({"namespace": "default", "name": "stored"});
    store(world, VOLUME, spec, json!({"phase": "Bound"}));
    store(
        world,
        CLAIM,
        json!({"volumeName": "stored"}),
        json!({"phase": "Bound"}),
    );
}

/// Writes the installer entry that `extensions add` would write. That command needs an Image Factory.
pub fn set_extension(world: &World, machine: &str, extension: &str) {
    let extensions = [format!("siderolabs/{extension}")];
    let schematic =
        json!({"customization": {"systemExtensions": {"officialExtensions": extensions}}});
    let id = world
        .sim
        .registry()
        .factory
        .register(&schematic.to_string());
    let repository = format!("factory.talos.dev/metal-installer/{}", id.unwrap());
    let entry = json!({"target": {"machines": [machine]}, "repository": repository, "extensions": extensions});
    world.edit_cluster(json!({"upgrades": {"installers": [entry]}}));
}

/// Makes the pods of the DaemonSet `cni` fail on this Talos version, without an update of their template.
pub fn break_network(world: &World, version: Option<&str>) {
    world.faults().network_fails_on = version.map(str::to_owned);
}

/// Writes the status with which an earlier release left an object.
pub fn left_as(world: &World, resource: Resource, name: &str, reason: &str) {
    let kind = if resource == PATCH {
        "Ready"
    } else {
        "Progressing"
    };
    let condition = json!({
        "type": kind, "status": "False", "reason": reason, "message": "",
        "observedGeneration": 1, "lastTransitionTime": clock::stamp(),
    });
    world.edit(
        resource,
        name,
        json!({"status": {"observedGeneration": 1, "conditions": [condition]}}),
    );
}

/// Makes the cluster look as if a release with this rules version had last written its status.
pub fn unmark(world: &World, rules_version: i32) {
    let status = json!({"formatVersion": null, "upgrade": {"rulesVersion": rules_version}});
    world.edit(CLUSTER, "demo", json!({"status": status}));
}

pub async fn etcd_leader(world: &World) -> String {
    let mut statuses = world.sim.etcd_statuses().await.into_iter();
    statuses
        .find(|(_, status)| status.leader == status.member_id)
        .unwrap()
        .0
}

/// Waits until a machine's join has ended, and the machine is healthy.
pub async fn joined(world: &World, name: &str) {
    let is_done = |m: Stored| m.reason("Ready") == "Healthy" && m.condition("Joining").is_null();
    world
        .until(30, "the machine has joined", || {
            world.object(MACHINE, name).is_some_and(is_done)
        })
        .await;
}

pub fn bind_local_volume(world: &World, node: &str) {
    let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}});
    bind_volume(
        world,
        json!({"local": {"path": "/var/mnt/db"}, "nodeAffinity": affinity}),
    );
}

/// Creates a healthy CephCluster with the pod `osd`, whose Node was deleted without Ichor.
pub fn orphan_osd(world: &World) {
    bind_volume(
        world,
        json!({"csi": {"driver": "rook-ceph.rbd.csi.ceph.com", "volumeHandle": "stored"}}),
    );
    let spec = json!({"healthCheck": {"daemonHealth": {"status": {"interval": "24h"}}}});
    let status = json!({"ceph": {"health": "HEALTH_OK", "lastChecked": (clock::now() + std::time::Duration::from_mins(2)).to_string()}});
    store(world, CEPH_CLUSTER, spec, status);
    let pod = json!({
        "metadata": {"name": "osd", "labels": {"app": "rook-ceph-osd"}},
        "spec": {"nodeSelector": {"kubernetes.io/hostname": "gone"}, "containers": [{"name": "osd"}]},
    });
    world.api.create(POD, "default", pod);
}

/// Checks that `kubectl ichor VIEW` prints `command`.
pub async fn advises(world: &World, view: &str, command: &str) {
    let output = world.run_command(&format!("kubectl ichor {view}")).await;
    assert_mentions(&output.stdout, &[command]);
}

/// Runs talosctl on one machine.
pub async fn talosctl(world: &World, name: &str, arguments: &str) {
    let address = world.machine(name).address();
    world
        .types(&format!("talosctl -n {address} {arguments}"))
        .await;
}
