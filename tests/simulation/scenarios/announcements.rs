//! `check` announces every restart and reboot that follows a merge.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ichor_api::TalosMachine;
use ichor_fake_talos::TalosVersion::V1_14;
use ichor_machine_config::disruption::is_restarting;
use kubectl_ichor::internal::{Env, Io};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::configuration::fixture::on_cluster;
use super::is_long;
use crate::api::resources::{CLUSTER, MACHINE, PATCH, Resource};
use crate::api::{Stored, text};
use crate::world::Topology::AllPurpose;
use crate::world::World;

/// One patch of each class, and two that set the same entry.
const PATCHES: [&str; 8] = [
    "machine: {sysctls: {kernel.domainname: VALUE}}",
    "apiVersion: v1alpha1\nkind: ContainerConfig\nname: tool\nimage: example.com/VALUE:1",
    "machine: {kubelet: {extraArgs: {provider-id: VALUE}}}",
    "machine: {kubelet: {extraArgs: {provider-id: other-VALUE}}}",
    "apiVersion: v1alpha1\nkind: StaticHostConfig\nname: 192.0.2.9\nhostnames: [VALUE]",
    "apiVersion: v1alpha1\nkind: KernelModuleConfig\nname: VALUE",
    "apiVersion: v1alpha1\nkind: KubeSchedulerConfig\nextraArgs: {vmodule: VALUE=1}",
    "machine: {env: {BOOT_TOOL: VALUE}}",
];

type Manifests = BTreeMap<String, Value>;

fn manifest(resource: Resource, name: &str, spec: &Value) -> (String, Value) {
    let object = json!({"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": name}, "spec": spec});
    (name.to_owned(), object)
}

fn git(folder: &Path, words: &str) {
    let mut git = std::process::Command::new("git");
    git.args(["-c", "user.name=a", "-c", "user.email=a@example.com"])
        .args(words.split(' '));
    assert!(
        git.env("GIT_CONFIG_GLOBAL", "/dev/null")
            .current_dir(folder)
            .status()
            .unwrap()
            .success()
    );
}

/// The machines for which `check` announces each effect. It waits for git, so it runs in real time.
fn announced(before: &Manifests, after: &Manifests) -> BTreeMap<String, BTreeSet<String>> {
    let folder = tempfile::tempdir().unwrap();
    let write = |all: &Manifests| {
        let list = json!({"items": all.values().collect::<Vec<_>>()});
        std::fs::write(folder.path().join("all.json"), list.to_string()).unwrap();
    };
    write(before);
    for words in ["init -qb main", "add -A", "commit -qm Start"] {
        git(folder.path(), words);
    }
    write(after);
    let args = [
        "kubectl-ichor",
        "check",
        "--from=HEAD",
        "-ojson",
        folder.path().to_str().unwrap(),
    ]
    .map(Into::into);
    let run = move || {
        let mut out = Vec::new();
        let code = kubectl_ichor::run(
            args.to_vec(),
            &Env::from_process(),
            &mut Io::new(&mut out, std::io::stderr(), &b""[..]),
        );
        (code, serde_json::from_slice::<Value>(&out).unwrap())
    };
    let (code, report) = std::thread::spawn(run).join().unwrap();
    assert_eq!(code, 0, "{report:#}");
    let mut effects = BTreeMap::<_, BTreeSet<_>>::new();
    for step in report["changes"].as_array().unwrap() {
        let machines = step["machines"]
            .as_array()
            .unwrap()
            .iter()
            .map(|name| text(name).to_owned());
        effects
            .entry(text(&step["effect"]).to_owned())
            .or_default()
            .extend(machines);
    }
    effects
}

fn edit(all: &mut Manifests, random: &mut StdRng, round: usize) {
    let (number, machine) = (
        random.random_range(0..PATCHES.len()),
        *["cp-2", "worker-1", "worker-2"].choose(random).unwrap(),
    );
    let name = format!("patch-{number}");
    let spec = &mut all.get_mut("demo").unwrap()["spec"];
    match random.random_range(0..12) {
        0 => spec["talos"]["version"] = "v1.14.2".into(),
        1 => spec["kubernetes"]["version"] = "v1.36.4".into(),
        2 | 3 => {
            all.get_mut(machine).unwrap()["metadata"]["labels"] =
                json!({"rack": (["a", "b"].choose(random))});
        }
        4..7 if all.remove(&name).is_some() => {}
        _ => {
            let targets = [
                json!({"role": "worker"}),
                json!({"role": "controlplane"}),
                json!({"machines": [machine]}),
                json!({"selector": {"matchLabels": {"rack": "a"}}}),
            ];
            let text = PATCHES[number].replace("VALUE", &format!("value{}", round / 2));
            let spec = json!({"clusterRef": {"name": "demo"}, "target": targets.choose(random), "patch": text});
            all.extend([manifest(PATCH, &name, &spec)]);
        }
    }
}

fn sync(world: &World, before: &Manifests, after: &Manifests) {
    for name in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
        match (before.get(name), after.get(name)) {
            (old, new) if old == new => {}
            (_, None) => {
                world
                    .api
                    .delete(PATCH, &world.object(PATCH, name).unwrap(), false);
            }
            (None, Some(new)) => _ = world.create(PATCH, name, new["spec"].clone()),
            (_, Some(new)) if new["kind"] == CLUSTER.kind => {
                world.edit_cluster(new["spec"].clone());
            }
            (_, Some(new)) if new["kind"] == MACHINE.kind => {
                world.edit(MACHINE, name, json!({"metadata": new["metadata"]}));
            }
            (_, Some(new)) => {
                let target =
                    ["role", "machines", "selector"].map(|key| (key, &new["spec"]["target"][key]));
                world.edit(PATCH, name, json!({"spec": {"patch": new["spec"]["patch"], "target": BTreeMap::from(target)}}));
            }
        }
    }
}

/// Waits until the agent has had nothing to do for a minute.
async fn until_idle(world: &World) {
    let is_busy = || {
        let is_done = |own: &Stored| ["", "Applied"].contains(&own.reason("ConfigApplied"));
        !(world.api.list(MACHINE).iter().all(is_done)
            && world.cluster().reason("UpToDate") == "VersionsMatch"
            && world.unfinished_operations().is_empty())
    };
    while world.within(1, is_busy).await {
        world
            .until(120, "the merge is applied", || !is_busy())
            .await;
    }
}

async fn merge_at_random(world: &World, seed: u64) {
    let versions = json!({"talos": {"version": "v1.14.1"}, "kubernetes": {"version": "v1.36.3"}, "configuration": {"reboots": "Automatic"}});
    world.edit_cluster(versions);
    let stored = [CLUSTER, MACHINE].map(|resource| {
        world
            .api
            .list(resource)
            .iter()
            .map(|own| manifest(resource, own.name(), &own["spec"]))
            .collect::<Vec<_>>()
    });
    let (mut before, random): (Manifests, _) = (
        stored.concat().into_iter().collect(),
        &mut StdRng::seed_from_u64(seed),
    );
    let states = || {
        world
            .sim
            .nodes()
            .iter()
            .map(|node| (node.name.clone(), node.now().boot_id))
    };
    let kubelet =
        |name: &str| world.object(MACHINE, name).unwrap()["status"]["kubernetesVersion"].clone();
    let mut seen = 0;
    for round in 0..6 {
        let mut after = before.clone();
        for _ in 0..3 {
            edit(&mut after, random, round);
        }
        let mut effects = announced(&before, &after);
        let (boots, writes) = (
            states().collect::<BTreeSet<_>>(),
            world.versions(MACHINE).len(),
        );
        let kubelets: Vec<_> = states().map(|(name, _)| (kubelet(&name), name)).collect();
        sync(world, &before, &after);
        until_idle(world).await;

        let rebooted: BTreeSet<_> = states()
            .filter(|own| !boots.contains(own))
            .map(|own| own.0)
            .collect();
        assert_eq!(
            rebooted,
            effects.remove("Reboot").unwrap_or_default(),
            "seed {seed}, round {round}"
        );
        let machines = world
            .versions(MACHINE)
            .split_off(writes)
            .into_iter()
            .map(|own| serde_json::from_str::<TalosMachine>(own.json()).unwrap());
        let mut restarted: BTreeSet<_> = machines
            .filter(is_restarting)
            .filter_map(|own| own.metadata.name)
            .collect();
        restarted.extend(
            kubelets
                .into_iter()
                .filter(|(old, name)| *old != kubelet(name))
                .map(|own| own.1),
        );
        // A staged change counts as restarting during its boot.
        let named = ["Restart", "Trial"].map(|effect| effects.remove(effect).unwrap_or_default());
        let unannounced = &(&restarted - &rebooted) - &(&named[0] | &named[1]);
        assert!(
            unannounced.is_empty(),
            "seed {seed}, round {round}: {unannounced:?}"
        );
        seen += restarted.len() + rebooted.len();
        before = after;
    }
    assert!(seen > 0, "seed {seed} disturbs no machine");
}

#[test]
fn every_restart_and_reboot_after_a_merge_was_announced() {
    crate::seed::for_each(0..if is_long() { 40 } else { 2 }, |seed| {
        on_cluster(AllPurpose, 2, V1_14, async |world| {
            merge_at_random(world, seed).await;
        });
    });
}
