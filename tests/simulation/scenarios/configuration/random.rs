//! Applies random patches to many machines while another client writes and the agents crash. No
//! machine may be lost, and each harmful setting must be named.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join_all;
use ichor_api::TalosConfigPatch;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_fake_talos::TalosVersion;
use ichor_machine_config::patch_text::documents;
use ichor_talos::ApplyMode;
use ichor_test_inputs::patches::{End, ON_CONTROL_PLANES, ON_WORKERS, Template, fill, round};
use kube::api::{Api, Patch, PatchParams, PostParams};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::fixture::{crash_agents, on_cluster, until_unlocked};
use super::{CONTROL_PLANES, delete, document, entries};
use crate::api::resources::PATCH;
use crate::api::text;
use crate::clock;
use crate::scenarios::steps::voters;
use crate::seed;
use crate::world::{Topology, World};

/// Machines take turns, so the last one can wait for 40 trials of about eight minutes each.
const QUEUE_MINUTES: u64 = 480;

#[derive(Clone, Copy)]
struct Size {
    workers: usize,
    patches_per_machine: usize,
    rounds: usize,
}

struct Run<'w> {
    world: &'w World,
    patches: Api<TalosConfigPatch>,
    size: Size,
    changes: Cell<usize>,
    applied: Cell<usize>,
}

impl<'w> Run<'w> {
    fn new(world: &'w World, size: Size) -> Self {
        Self {
            world,
            patches: Api::namespaced(world.api.client(), "default"),
            size,
            changes: Cell::default(),
            applied: Cell::default(),
        }
    }

    /// Changes the patches of `machines` in each round, and then deletes them.
    async fn write(&self, target: &str, machines: &[&str], rounds: usize, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        let names: Vec<_> = (0..self.size.patches_per_machine)
            .map(|at| format!("{target}-{at}"))
            .collect();
        for _ in 0..rounds {
            let changes = names.iter().zip(round(target, names.len(), &mut random));
            let outcomes =
                join_all(changes.map(|(name, change)| self.change(name, machines, change))).await;
            self.applied
                .update(|count| count + outcomes.iter().filter(|is_applied| **is_applied).count());
            let is_closed = || {
                !machines.iter().any(|name| {
                    entries(self.world, name)
                        .iter()
                        .any(ConfigurationEntry::is_open)
                })
            };
            self.world
                .until(30, "no change is in progress", is_closed)
                .await;
            if let [worker] = machines
                && random.random_ratio(1, 4)
            {
                let machine = self.world.machine(worker);
                let theirs = document(
                    "KmsgLogConfig",
                    &format!("name: theirs-{}", random.random::<u32>()),
                );
                machine.reconfigure(machine.config() + "---\n" + &theirs, ApplyMode::Now);
            }
        }
        for name in names
            .iter()
            .filter(|name| self.world.object(PATCH, name).is_some())
        {
            delete(self.world, name);
        }
    }

    /// Changes one patch, checks the outcome, and returns whether the patch was applied.
    async fn change(&self, name: &str, machines: &[&str], (end, path, patch): &Template) -> bool {
        let number = self.changes.replace(self.changes.get() + 1);
        let [path, patch] = [path, patch].map(|text| fill(text, name, number));
        let written = self.submit(name, machines, &patch).await;
        if let (End::Denied, Err(kube::Error::Api(status))) = (end, &written) {
            assert!(
                status.message.contains("denied") && status.message.contains(&path),
                "{patch}: {status:?}"
            );
            return false;
        }
        let generation = json!(written.unwrap().metadata.generation);
        let current = || self.world.object(PATCH, name).unwrap();
        let has_ended = || {
            let stored = current();
            stored["status"]["observedGeneration"] == generation
                && ["Applied", "RebootPending", "Refused", "Unusable"]
                    .contains(&stored.reason("Ready"))
        };
        self.world
            .until(
                QUEUE_MINUTES,
                &format!("{name} has an outcome: {patch}"),
                has_ended,
            )
            .await;
        let stored = current();
        let (reason, message) = (
            stored.reason("Ready"),
            text(&stored.condition("Ready")["message"]),
        );
        let has_failed = |name: &&str| {
            entries(self.world, name)
                .iter()
                .any(|entry| entry.state == EntryState::Failed)
        };
        let is_expected = match (end, reason) {
            (End::Runs, "Applied" | "RebootPending") => return true,
            // A crash during a trial reverts a valid change.
            (End::Runs, "Refused") => machines.iter().any(has_failed),
            // An invalid patch is admitted while the webhook is down.
            (End::GoesBack, "Refused") | (End::Denied, "Unusable") => message.contains(&path),
            _ => false,
        };
        assert!(is_expected, "{name}: {patch}: {reason}: {message}");
        if *end == End::Denied {
            delete(self.world, name);
            self.world.gone(PATCH, name).await;
        }
        false
    }

    /// Creates or updates a patch through admission.
    async fn submit(
        &self,
        name: &str,
        machines: &[&str],
        patch: &str,
    ) -> kube::Result<TalosConfigPatch> {
        let spec = json!({"clusterRef": {"name": "demo"}, "target": {"machines": machines}, "patch": patch});
        let object = json!({"metadata": {"name": name}, "spec": spec});
        loop {
            let written = if self.world.object(PATCH, name).is_some() {
                self.patches
                    .patch(name, &PatchParams::default(), &Patch::Merge(&object))
                    .await
            } else {
                self.patches
                    .create(
                        &PostParams::default(),
                        &serde_json::from_value(object.clone()).unwrap(),
                    )
                    .await
            };
            match written {
                Err(kube::Error::Api(status))
                    if status.message.contains("failed calling webhook") =>
                {
                    clock::seconds(5).await;
                }
                written => return written,
            }
        }
    }
}

/// A machine's documents, without those of the other client and those that the status reports as not reverted.
fn configuration(world: &World, name: &str) -> Vec<Value> {
    // Removing the last item also removes a collection that Talos generated empty.
    let text = world
        .machine(name)
        .config()
        .replace("\nconfig: {}", "")
        .replace("\n    certSANs: []", "");
    let mut left = entries(world, name);
    left.retain(|entry| entry.state == EntryState::Failed && entry.patch.is_empty());
    let all = documents(&text)
        .unwrap()
        .into_iter()
        .map(|(_, document)| document);
    all.filter(|document| !document.to_string().contains("theirs-"))
        .filter(|document| {
            !left
                .iter()
                .any(|entry| document["kind"] == *entry.map && document["name"] == *entry.key)
        })
        .collect()
}

/// Crashes the agents at random times, and checks that at most one control plane is cut off.
async fn disturb(world: &World, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let is_cut_off = |name: &&&str| world.machine(name).active_config().contains("203.0.113.");
    loop {
        for _ in 0..random.random_range(120..600) {
            assert!(CONTROL_PLANES.iter().filter(is_cut_off).count() < 2);
            clock::seconds(1).await;
        }
        crash_agents(world);
    }
}

/// Returns the number of changes.
async fn play(world: &World, seed: u64, size: Size) -> usize {
    let workers: Vec<_> = (1..=size.workers)
        .map(|number| format!("worker-{number}"))
        .collect();
    let all = workers.iter().map(String::as_str).chain(CONTROL_PLANES);
    let before: Vec<_> = all.map(|name| (name, configuration(world, name))).collect();
    let run = Run::new(world, size);
    let on_workers = workers
        .iter()
        .zip(seed * 100..)
        .map(async |(worker, seed)| run.write(worker, &[worker], size.rounds, seed).await);
    // Patches of control planes change only once, because they block the others.
    let writers = async {
        tokio::join!(
            join_all(on_workers),
            run.write("cp", &CONTROL_PLANES, 1, seed * 100 + 99)
        )
    };
    tokio::select! {
        _ = writers => {}
        () = disturb(world, seed) => {}
    }
    world
        .until(QUEUE_MINUTES, "the patches are gone", || {
            world.api.list(PATCH).is_empty()
        })
        .await;
    for (name, before) in before {
        world
            .within(30, || configuration(world, name) == before)
            .await;
        assert_eq!(configuration(world, name), before, "{name}");
    }
    until_unlocked(world).await;
    assert_eq!(voters(world), CONTROL_PLANES);
    assert!(
        run.applied.get() * 5 > run.changes.get(),
        "too few changes were applied: {:?}",
        run.applied
    );
    assert_eq!(
        run.changes.get(),
        (size.workers * size.rounds + 1) * size.patches_per_machine
    );
    run.changes.get()
}

#[test]
fn random_patches_lose_no_machine() {
    let (count, size) = if std::env::var_os("ICHOR_LONG").is_some() {
        (
            6,
            Size {
                workers: 10,
                patches_per_machine: 41,
                rounds: 4,
            },
        )
    } else {
        (
            1,
            Size {
                workers: 2,
                patches_per_machine: 5,
                rounds: 2,
            },
        )
    };
    let changes = AtomicUsize::new(0);
    seed::for_each(1..=count, |seed| {
        on_cluster(
            Topology::Dedicated,
            size.workers,
            TalosVersion::V1_14,
            async |world| {
                changes.fetch_add(play(world, seed, size).await, Ordering::Relaxed);
            },
        );
    });
    println!(
        "proof: {changes:?} changes of patches, with crashes of the agents: no machine was lost"
    );
}

/// While the agents crash, a revert of a valid patch is correct, so the random runs accept it.
#[test]
fn no_valid_patch_is_reverted_while_the_agents_are_undisturbed() {
    let size = Size {
        workers: 1,
        patches_per_machine: 1,
        rounds: 1,
    };
    on_cluster(
        Topology::AllPurpose,
        size.workers,
        TalosVersion::V1_14,
        async |world| {
            let run = Run::new(world, size);
            let on_worker = ON_WORKERS.iter().map(|change| (&["worker-1"][..], change));
            let on_others = ON_CONTROL_PLANES
                .iter()
                .map(|change| (&CONTROL_PLANES[..], change));
            for (index, (machines, change)) in on_worker.chain(on_others).enumerate() {
                if change.0 == End::Runs {
                    let is_applied = run
                        .change(&format!("valid-{index}"), machines, change)
                        .await;
                    assert!(is_applied, "reverted: {change:?}");
                }
            }
        },
    );
}
