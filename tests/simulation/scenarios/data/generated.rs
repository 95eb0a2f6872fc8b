//! Across generated reboots, removals, joins and patch changes, no data is wiped, unmounted in use, made
//! unreadable or left behind unannounced, unless a consent names that data. The judge reads only the
//! machines' files and configurations.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;

use super::directories::{claim, mounting};
use super::patches::{encrypted_system, user_volume};
use super::volume::WORKERS;
use super::{Action, attempt};
use crate::api::resources::{MACHINE, PATCH, SECRET, VOLUME};
use crate::scenarios::steps::{assert_mentions, delete, on_workers, put_secret, run_pod};
use crate::world::World;
use crate::{clock, seed};

/// The machine, the file, and the name that accepts its loss.
type File = (&'static str, &'static str, &'static str);

const FILES: [File; 3] = [
    ("worker-1", "/var/volumes/db/table", "default/db"),
    ("worker-2", "/var/mnt/data/pg/table", "default/pg"),
    ("worker-3", "/var/lib/app/table", "worker-3:/var/lib/app"),
];

#[derive(Default)]
struct Judge {
    /// The files whose loss nobody has accepted.
    files: Vec<File>,
    /// Whether each configured machine was installed with encryption.
    encrypted: BTreeMap<&'static str, bool>,
}

impl Judge {
    fn check(&mut self, world: &World) {
        for (machine, path, _) in &self.files {
            let machine = world.machine(machine);
            assert!(machine.has_file(path), "{path} was wiped");
            let documents = ichor_fake_talos::documents(&machine.active_config());
            assert!(
                !path.starts_with("/var/mnt/data") || documents.contains(&user_volume("data")),
                "{path} was unmounted in use"
            );
        }
        for name in WORKERS {
            if !world.machine(name).now().configured {
                self.encrypted.remove(name);
                continue;
            }
            let has_keys = world.machine(name).config().contains("luks2");
            let is_encrypted = *self.encrypted.entry(name).or_insert_with(|| {
                let is_wanted = world.object(PATCH, "luks").is_some_and(|p| !p.is_deleted());
                assert!(
                    has_keys || !is_wanted,
                    "{name} joined without its encryption"
                );
                has_keys
            });
            assert_eq!(
                has_keys, is_encrypted,
                "{name} cannot open its disk at the next boot"
            );
        }
    }
}

async fn run(world: &World, line: &str) -> bool {
    let ran = tokio::time::timeout(Duration::from_mins(16), world.run_command(line));
    ran.await.is_ok_and(|ran| ran.code == 0)
}

fn store_encryption(world: &World) {
    put_secret(
        world,
        "luks",
        "configuration",
        "patch",
        &encrypted_system().to_string(),
    );
}

async fn step(world: &World, judge: &RefCell<Judge>, choice: u8, name: &'static str) {
    let file = judge
        .borrow()
        .files
        .iter()
        .copied()
        .find(|file| file.0 == name);
    let exists = |patch| world.object(PATCH, patch).is_some_and(|p| !p.is_deleted());
    match choice {
        0 => assert!(file.is_none() || !attempt(world, (Action::Remove, name)).await),
        1 | 2 => {
            judge.borrow_mut().files.retain(|file| file.0 != name);
            let consent = file.map_or(String::new(), |f| format!("--accept-data-loss={}", f.2));
            let is_usable = !exists("luks") || world.object(SECRET, "luks").is_some();
            let is_done = run(world, &format!("kubectl ichor replace {name} {consent}")).await;
            assert!(is_done || !is_usable, "the consent did not suffice");
            match file.map(|file| file.2.strip_prefix("default/")) {
                _ if !is_done => judge.borrow_mut().files.extend(file),
                Some(Some(claim)) => delete(world, VOLUME, claim),
                _ => {}
            }
        }
        3 => {
            let plan = world
                .run_command(&format!("kubectl ichor plan reboot {name}"))
                .await;
            let has_pod = world.pods_on(name).iter().any(|pod| pod.name() == "app");
            let claim = file
                .map(|file| file.2)
                .filter(|name| name.starts_with("default/"));
            let named: Vec<_> = claim
                .into_iter()
                .chain(has_pod.then_some("/var/lib/app"))
                .collect();
            assert_mentions(&plan.stdout, &named);
            assert!(attempt(world, (Action::RebootAlone, name)).await);
        }
        4 if exists("data") => delete(world, PATCH, "data"),
        5 if exists("data") => {
            let spec = json!({"patch": user_volume("renamed").to_string()});
            world.edit(PATCH, "data", json!({"spec": spec}));
        }
        6 => _ = run(world, "kubectl ichor undo tcp/data").await,
        7 | 8 if exists("luks") => delete(world, PATCH, "luks"),
        7 | 8 if world.object(PATCH, "luks").is_none() => {
            store_encryption(world);
            let source = json!({"secretKeyRef": {"name": "luks", "key": "patch"}});
            let spec = json!({"target": {"role": "worker"}, "patchFrom": source, "allow": ["VolumeConfig.encryption"]});
            world.create(PATCH, "luks", spec);
        }
        9 if world.object(SECRET, "luks").is_some() => delete(world, SECRET, "luks"),
        _ => {}
    }
    clock::minutes(4).await;
}

fn keeps_the_data(steps: &[(u8, &'static str)]) {
    on_workers(3, async |world| {
        world.note(format_args!("steps: {steps:?}"));
        world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
        world.create_patch("data", "worker-2", &user_volume("data"));
        world.settle().await;
        claim(world, "db", "worker-1", "/var/volumes/db");
        claim(world, "pg", "worker-2", "/var/mnt/data/pg");
        world.machine("worker-3").write_file("/var/lib/app/table");
        run_pod(world, "app", "worker-3", mounting("/var/lib/app", false)).await;
        clock::minutes(6).await;
        let judge = RefCell::new(Judge {
            files: FILES.into(),
            ..Judge::default()
        });
        let watch = async {
            for _ in 0..u64::MAX {
                judge.borrow_mut().check(world);
                clock::seconds(2).await;
            }
        };
        let work = async {
            for &(choice, name) in steps {
                if world.object(MACHINE, name).is_some() {
                    Box::pin(step(world, &judge, choice, name)).await;
                }
            }
        };
        tokio::select! {
            biased;
            () = watch => {}
            () = work => {}
        }
    });
}

fn generated(seeds: std::ops::Range<u64>) {
    seed::for_each(seeds, |seed| {
        let mut random = fastrand::Rng::with_seed(seed);
        let steps = [(); 6].map(|()| (random.u8(..10), WORKERS[random.usize(..3)]));
        keeps_the_data(&steps);
    });
}

#[test]
fn each_known_way_to_lose_data_fails() {
    for steps in [
        &[(0, "worker-3"), (3, "worker-1")][..],
        &[(4, "worker-2")],
        &[(7, "worker-1"), (1, "worker-1"), (7, "worker-1")],
        &[(7, "worker-1"), (9, "worker-1"), (1, "worker-1")],
    ] {
        keeps_the_data(steps);
    }
}

#[test]
fn generated_changes_keep_every_kind_of_data() {
    generated(0..4);
}

#[test]
#[ignore = "make proof: 200 sequences"]
fn many_generated_changes_keep_every_kind_of_data() {
    generated(4..204);
}
