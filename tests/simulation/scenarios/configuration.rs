//! Applying, trying and reverting configuration patches.

mod boot_time;
mod dropping;
mod effects;
pub(super) mod fixture;
mod forms;
mod late_damage;
mod lifetime;
mod overrides;
mod ownership;
mod pod_network;
mod pulls;
mod random;
mod repairs;
mod reverts;
mod risks;
mod scale;
mod trials;
mod unknown;

use base64::Engine as _;
use ichor_api::TalosMachine;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::names::CREDENTIALS;
use serde_json::json;

use self::fixture::{until_current, until_unlocked};
use crate::api::resources::{MACHINE, PATCH, SECRET};
use crate::api::text;
use crate::world::World;

const CONTROL_PLANES: [&str; 3] = ["cp-1", "cp-2", "cp-3"];
const WORKERS: [&str; 2] = ["worker-1", "worker-2"];
const SYSCTL: &str = "machine: {sysctls: {vm.swappiness: \"10\"}}";

/// A configuration document for use in a patch.
fn document(kind: &str, rest: &str) -> String {
    format!("apiVersion: v1alpha1\nkind: {kind}\n{rest}\n")
}

/// One of the examples in `tests/patches`.
fn example(name: &str) -> String {
    let directory = env!("CARGO_MANIFEST_DIR");
    std::fs::read_to_string(format!("{directory}/../patches/{name}.yaml")).unwrap()
}

/// Creates a patch from YAML. `target` is a role or a machine.
fn create(world: &World, name: &str, target: &str, patch: &str) {
    let target = match target {
        "worker" | "controlplane" => json!({"role": target}),
        machine => json!({"machines": [machine]}),
    };
    world.create(PATCH, name, json!({"target": target, "patch": patch}));
}

fn replace(world: &World, name: &str, patch: &str) {
    world.edit(PATCH, name, json!({"spec": {"patch": patch}}));
}

fn allow(world: &World, name: &str, check: &str) {
    world.edit(PATCH, name, json!({"spec": {"allow": [check]}}));
}

fn delete(world: &World, name: &str) {
    world.note(format_args!("user deletes the patch {name}"));
    let patch = world.object(PATCH, name).unwrap();
    world.api.delete(PATCH, &patch, false);
}

fn encode(text: &str) -> String {
    base64::engine::general_purpose::STANDARD.encode(text)
}

/// Stores `patch` in the Secret `name`, and creates a patch for the workers that refers to it.
fn create_from_secret(world: &World, name: &str, patch: &str) {
    let metadata = json!({"name": name, "labels": {CREDENTIALS: "configuration"}});
    let secret = json!({"metadata": metadata, "data": {"patch": encode(patch)}});
    world.api.create(SECRET, "default", secret);
    let source = json!({"secretKeyRef": {"name": name, "key": "patch"}});
    let spec = json!({"target": {"role": "worker"}, "patchFrom": source});
    world.create(PATCH, name, spec);
}

/// Waits until the patch's `Ready` condition has `reason`, and returns its message.
async fn until(world: &World, name: &str, reason: &str) -> String {
    let patch = until_current(world, (PATCH, name), "Ready", reason).await;
    text(&patch.condition("Ready")["message"]).to_owned()
}

/// Waits until the machine's `ConfigApplied` condition is false for `reason`.
async fn until_not_applied(world: &World, name: &str, reason: &str) {
    world.machine_with(name, "ConfigApplied", reason).await;
    let machine = world.object(MACHINE, name).unwrap();
    assert_eq!(machine.condition("ConfigApplied")["status"], "False");
}

fn machine(world: &World, name: &str) -> TalosMachine {
    serde_json::from_str(world.object(MACHINE, name).unwrap().json()).unwrap()
}

fn entries(world: &World, name: &str) -> Vec<ConfigurationEntry> {
    machine(world, name).status.unwrap().configuration
}

fn has_entry(world: &World, name: &str, state: EntryState) -> bool {
    entries(world, name).iter().any(|own| own.state == state)
}

fn configs<const N: usize>(world: &World, names: [&str; N]) -> [String; N] {
    names.map(|name| world.machine(name).config())
}

/// The machines that would boot with `part` in their configuration.
fn having<'w>(world: &'w World, part: &str) -> Vec<&'w str> {
    let nodes = world.sim.nodes().iter();
    let having = nodes.filter(|node| node.config().contains(part));
    having.map(|node| node.name.as_str()).collect()
}

/// Waits until no machine has a recorded or pending change.
async fn until_unpatched(world: &World) {
    let is_unpatched = || {
        let mut names = world.sim.nodes().iter().map(|node| &node.name);
        names.all(|name| !machine(world, name).waits_for_boot() && entries(world, name).is_empty())
    };
    world.until(30, "all records are empty", is_unpatched).await;
    until_unlocked(world).await;
}
