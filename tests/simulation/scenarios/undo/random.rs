//! Undoes the last upgrade or patch of a cluster with a random past, at a random phase.
//! The expected state comes from the simulated machines, never from Ichor's records.
//!
//! The past has one to three changes, and the command may be killed after any write. The machines and the spec must
//! return as the preview said, and no other machine may restart. For patches in Git, the shard `undo-patches` runs each
//! phase end to end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{by_hand, entry, last_upgrade};
use crate::api::resources::PATCH;
use crate::api::{RequestFault, User, items, text};
use crate::cases::procedures;
use crate::clock;
use crate::scenarios::steps::end_request_faults;
use crate::scenarios::{closed_window, scenario_with};
use crate::seed;
use crate::world::{Topology, World, component_version};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Talos,
    Kubernetes,
    Both,
    Extension,
    Patch,
    Join,
    ByHand,
    Waiting,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Phase {
    /// The maintenance window is closed.
    Waiting,
    /// The first machine is being changed.
    First,
    /// The user has paused the rollout at that moment.
    Paused,
    /// The first machine has the change, and the rollout goes on for this many seconds.
    Later(u64),
    Done,
}

#[derive(Debug)]
struct Case {
    topology: Topology,
    workers: usize,
    /// Whether the spec has versions from the start.
    has_versions: bool,
    past: Vec<Change>,
    undone: Change,
    phase: Phase,
    /// A change between a finished one and its undo.
    since: Option<Change>,
    is_reverted: bool,
    /// The first command is killed after this many writes.
    killed_after: Option<usize>,
}

impl Case {
    fn new(seed: u64, topology: Topology, workers: usize) -> Self {
        use Change::{Both, ByHand, Extension, Join, Kubernetes, Patch, Talos, Waiting};
        let random = &mut StdRng::seed_from_u64(seed);
        let mut all = vec![
            Talos, Kubernetes, Both, Extension, Patch, Join, ByHand, Waiting,
        ];
        let later = Phase::Later(random.random_range(0..200));
        let phase = *[
            Phase::Waiting,
            Phase::First,
            Phase::Paused,
            later,
            later,
            Phase::Done,
            Phase::Done,
        ]
        .choose(random)
        .unwrap();
        let undone = *[Talos, Talos, Kubernetes, Both, Extension, Patch]
            .choose(random)
            .unwrap();
        let since = [None, Some(Join), Some(Waiting)]
            .choose(random)
            .unwrap()
            .filter(|_| phase == Phase::Done);
        all.retain(|change| since != Some(Join) || *change != Join);
        let count = random.random_range(1..=3 - usize::from(since.is_some()));
        Self {
            topology,
            workers,
            has_versions: random.random_ratio(3, 4),
            past: all.choose_multiple(random, count).copied().collect(),
            undone,
            phase,
            since,
            is_reverted: random.random(),
            killed_after: random.random::<bool>().then(|| random.random_range(1..=3)),
        }
    }
}

/// What a machine runs.
#[derive(Clone, Debug, PartialEq)]
struct Note {
    talos: (String, Option<String>),
    kubernetes: Vec<Option<String>>,
    settings: usize,
}

fn notes(world: &World) -> BTreeMap<String, Note> {
    let members = world.sim.nodes().iter().filter(|m| m.now().configured);
    let note = |m: &ichor_fake_talos::Node| Note {
        talos: (m.system().version, m.system().schematic),
        kubernetes: ["kubelet", "kube-apiserver", "kube-scheduler"]
            .map(|name| component_version(m, name))
            .into_iter()
            .take(if m.role == ichor_fake_talos::Role::ControlPlane {
                3
            } else {
                1
            })
            .collect(),
        settings: m.active_config().matches("user.tune").count(),
    };
    members.map(|m| (m.name.clone(), note(m))).collect()
}

/// The machines that have installed an image or run other Kubernetes components since `start`.
fn reached(world: &World, start: &BTreeMap<String, usize>) -> BTreeSet<String> {
    let all = installations(world).into_iter();
    all.filter(|(name, count)| *count > start[name])
        .map(|(name, _)| name)
        .collect()
}

fn installations(world: &World) -> BTreeMap<String, usize> {
    let all = world.sim.nodes().iter();
    all.map(|m| (m.name.clone(), m.installations().len()))
        .collect()
}

fn targets(world: &World) -> Value {
    let spec = &world.cluster()["spec"];
    let installers = Some(&spec["upgrades"]["installers"]).filter(|all| !items(all).is_empty());
    json!({
        "talos": {"version": spec["talos"]["version"]},
        "kubernetes": {"version": spec["kubernetes"]["version"]},
        "upgrades": {"installers": installers},
    })
}

fn next(version: &str) -> String {
    let (minor, patch) = version.rsplit_once('.').unwrap();
    format!("{minor}.{}", patch.parse::<u32>().unwrap() + 1)
}

struct Run<'w> {
    world: &'w World,
    case: &'w Case,
}

impl Run<'_> {
    fn running(&self) -> (String, String) {
        let machine = self.world.machine("cp-1");
        (
            machine.system().version,
            component_version(machine, "kubelet").unwrap(),
        )
    }

    /// Requests a change. `step` makes it differ from the earlier ones.
    async fn make(&self, change: Change, step: usize) {
        let (world, (talos, kubernetes)) = (self.world, self.running());
        let (talos, kubernetes) = (
            json!({"version": next(&talos)}),
            json!({"version": next(&kubernetes)}),
        );
        let role = if self.case.workers > 0 {
            "worker"
        } else {
            "controlplane"
        };
        match change {
            Change::Talos => world.edit_cluster(json!({"talos": talos})),
            Change::Kubernetes => world.edit_cluster(json!({"kubernetes": kubernetes})),
            Change::Both => world.edit_cluster(json!({"talos": talos, "kubernetes": kubernetes})),
            Change::Extension => {
                let extension = ["zfs", "gvisor", "iscsi-tools", "i915"][step];
                let entry = entry(world, role, &[&format!("siderolabs/{extension}")]);
                world.edit_cluster(json!({"upgrades": {"installers": [entry]}}));
            }
            Change::Patch => {
                let patch = json!({"machine": {"sysctls": {format!("user.tune{step}"): "1"}}});
                world.create_patch(&format!("tune-{step}"), role, &patch);
            }
            Change::Join => procedures::join(world, "worker-4").await,
            Change::ByHand => {
                let name = if self.case.workers > 0 {
                    "worker-1"
                } else {
                    "cp-1"
                };
                by_hand(world, name, text(&talos["version"]), true).await;
                world.edit_cluster(json!({"talos": talos}));
            }
            Change::Waiting => {
                world.edit_cluster(json!({"rollout": closed_window(), "talos": talos}));
                world.operation_with("WindowClosed").await;
            }
        }
    }

    async fn settle(&self) {
        clock::seconds(30).await;
        self.world.settle().await;
    }

    async fn live_through_the_past(&self) {
        let (world, (talos, kubernetes)) = (self.world, self.running());
        if self.case.has_versions {
            world.edit_cluster(
                json!({"talos": {"version": talos}, "kubernetes": {"version": kubernetes}}),
            );
        }
        for (step, change) in self.case.past.iter().enumerate() {
            let before = targets(world);
            self.make(*change, step).await;
            if *change == Change::Waiting {
                world.edit_cluster(before);
                clock::minutes(1).await;
                world.edit_cluster(json!({"rollout": {"windows": null}}));
            }
            self.settle().await;
        }
        clock::minutes(20).await;
    }

    /// Makes the change, lets it reach the phase, and returns its name.
    async fn reach_the_phase(&self) -> String {
        let (world, case) = (self.world, self.case);
        let (before, start) = (notes(world), installations(world));
        let configured = || world.calls("ApplyConfiguration").len();
        let applied = configured();
        if case.phase == Phase::Waiting {
            world.edit_cluster(json!({"rollout": closed_window()}));
        }
        self.make(case.undone, 3).await;
        let has_begun = || match case.undone {
            Change::Kubernetes | Change::Patch => configured() > applied,
            _ => !reached(world, &start).is_empty(),
        };
        match case.phase {
            Phase::Waiting => {
                clock::seconds(if case.undone == Change::Patch { 8 } else { 60 }).await;
            }
            Phase::First | Phase::Paused => {
                world.until(30, "the change has begun", has_begun).await;
            }
            Phase::Later(seconds) => {
                world
                    .until(30, "a machine has the change", || notes(world) != before)
                    .await;
                clock::seconds(seconds).await;
            }
            Phase::Done => self.settle().await,
        }
        if case.undone == Change::Patch {
            return "tcp/tune-3".to_owned();
        }
        let name = last_upgrade(world);
        if case.phase == Phase::Paused {
            world
                .run_command(&format!("kubectl ichor pause {name}"))
                .await;
            clock::minutes(2).await;
        }
        name
    }

    /// The reboot of the only control plane can interrupt a command, which the user then repeats.
    async fn run(&self, arguments: &str) -> Value {
        let world = self.world;
        loop {
            world
                .until(30, "the API is up", || world.serves_api())
                .await;
            let output = world
                .run_command(&format!("kubectl ichor {arguments} -o json"))
                .await;
            if output.code == 0 {
                return serde_json::from_str(&output.stdout).unwrap();
            }
            assert!(output.code == 1 && !world.serves_api());
        }
    }

    /// Stops the plugin after `writes` writes, of which the last gets no response.
    async fn run_and_kill(&self, command: &str, mut writes: usize) {
        self.world.api.intercept(move |request| {
            let is_write = request.method() != http::Method::GET
                && !request.uri().path().ends_with("reviews")
                && !request.uri().to_string().contains("dryRun")
                && request.body()["dryRun"].is_null();
            request
                .extensions()
                .get::<User>()
                .filter(|user| **user == User::Admin)?;
            if writes == 0 {
                return Some(RequestFault::Delay(Duration::from_hours(100)));
            }
            writes -= usize::from(is_write);
            (writes == 0).then_some(RequestFault::StatusAfterEffect(500))
        });
        self.world
            .run_for(command, Some(Duration::from_secs(25)))
            .await;
        end_request_faults(self.world);
    }

    /// The undo of a Kubernetes upgrade that has reached no machine names the change before it.
    async fn after_withdrawal(&self, name: String, before: &Note) -> String {
        let world = self.world;
        let preview = format!("kubectl ichor undo {name} --dry-run");
        let preview = world.run_command(&preview).await.text();
        let Some((_, hint)) = preview.split_once("To undo the change before it") else {
            return name;
        };
        assert_eq!(notes(world)["cp-1"].kubernetes, before.kubernetes);
        self.run(&format!("undo {name} --yes")).await;
        let (_, earlier) = hint.split_once("kubectl ichor undo ").unwrap();
        earlier.split_whitespace().next().unwrap().to_owned()
    }

    async fn check(&self) {
        let (world, case) = (self.world, self.case);
        self.live_through_the_past().await;
        let (mut expected, spec, start) = (notes(world), targets(world), installations(world));
        let reboots = world.calls("Reboot").len();
        let mut name = self.reach_the_phase().await;
        let is_reverted = case.is_reverted && case.undone != Change::Patch;
        // The name selects one of the two upgrades of a commit. After a revert, both follow the spec.
        let keeps_talos = case.undone == Change::Both
            && name.contains("kubernetes")
            && !(is_reverted && spec["talos"]["version"].is_string());
        if keeps_talos {
            let now = notes(world);
            for (name, note) in &mut expected {
                note.talos.clone_from(&now[name].talos);
            }
        }
        if let Some(change) = case.since {
            self.make(change, 0).await;
            if change == Change::Join {
                self.settle().await;
            }
        }
        if is_reverted {
            world.edit_cluster(spec.clone());
            clock::seconds(20).await;
        }
        if case.undone == Change::Both && name.contains("kubernetes") && !keeps_talos {
            name = self.after_withdrawal(name, &expected["cp-1"]).await;
        }

        let command = format!("kubectl ichor undo {name} --yes");
        let mut shown = vec![self.run(&format!("undo {name} --dry-run")).await];
        if let Some(writes) = case.killed_after {
            self.run_and_kill(&command, writes).await;
        }
        if case.undone != Change::Patch || world.object(PATCH, "tune-3").is_some() {
            shown.push(self.run(&format!("undo {name} --yes")).await);
        }
        let reached_before = reached(world, &start);
        let calls = world.calls("Upgrade").len();
        clock::minutes(1).await;
        world.edit_cluster(json!({"rollout": {"windows": null}}));
        if case.undone == Change::Patch && case.since == Some(Change::Waiting) {
            world.edit_cluster(spec.clone());
        }
        self.settle().await;
        clock::minutes(10).await;

        let listed = |pointer: &str| -> Vec<Value> {
            let lists = shown.iter().filter_map(|own| own.pointer(pointer));
            lists.flat_map(|all| items(all).to_vec()).collect()
        };
        let mut found = notes(world);
        if case.since == Some(Change::Join) {
            let joined = found.remove("worker-4").unwrap();
            let stays = listed("/staying")
                .iter()
                .any(|own| own["name"] == "worker-4");
            let managed = targets(world);
            assert!(
                stays
                    || managed["talos"]["version"].is_null()
                    || joined.talos.0 == expected["cp-1"].talos.0,
                "{joined:?}"
            );
        }
        assert_eq!(found, expected);
        self.check_spec(&spec, keeps_talos);

        let mut installed = BTreeSet::from_iter(world.calls("Upgrade").split_off(calls));
        installed.remove("worker-4");
        assert!(
            installed.is_subset(&reached_before),
            "a further machine began the upgrade"
        );
        let mut rebooted = BTreeSet::from_iter(world.calls("Reboot").split_off(reboots));
        rebooted.remove("worker-4");
        assert!(
            rebooted.is_subset(&reached_before),
            "another machine restarted"
        );
        let returns = listed("/talos/machines");
        for machine in &returns {
            let image = world.machine(text(&machine["name"])).installations().pop();
            assert_eq!(
                image.unwrap().split('@').next().unwrap(),
                text(&machine["image"])
            );
        }
        let is_shown = |name: &String| {
            returns.iter().any(|own| own["name"] == **name)
                || (is_reverted
                    && case.undone == Change::Extension
                    && listed("/following").contains(&json!(name)))
        };
        assert!(installed.iter().all(is_shown), "a return was not shown");

        let changes = world.changing_requests().len();
        let code = world.run_command(&command).await.code;
        // Without Git, nothing is known about a deleted patch.
        assert_eq!(code, if case.undone == Change::Patch { 3 } else { 0 });
        self.settle().await;
        assert_eq!(world.changing_requests().len(), changes);
        assert_eq!(world.why().await.0, 0);
    }

    fn check_spec(&self, before: &Value, keeps_talos: bool) {
        let (spec, (talos, kubernetes)) = (targets(self.world), self.running());
        assert_eq!(spec["upgrades"], before["upgrades"]);
        for (component, running) in [("talos", talos), ("kubernetes", kubernetes)] {
            let (old, new) = (&before[component]["version"], &spec[component]["version"]);
            assert!(
                *new == running || (new.is_null() && old.is_null()),
                "{spec}"
            );
            assert!(
                old.is_null() || old == new || (keeps_talos && component == "talos"),
                "{spec}"
            );
        }
    }
}

/// A revert between the two upgrades of a commit, and the revert of an edited installer entry.
const REGRESSIONS: [u64; 2] = [270, 313];

#[test]
fn undo_returns_exactly_the_last_change() {
    let count = if std::env::var_os("ICHOR_LONG").is_some() {
        300
    } else {
        12
    };
    seed::for_each((24..24 + count).chain(REGRESSIONS), |seed| {
        let (topology, workers) = match seed % 10 {
            8 | 9 => (Topology::Dedicated, 3),
            7 => (Topology::AllPurpose, 0),
            rest => (Topology::Single, usize::from(rest % 2 == 1) * 2),
        };
        let case = Case::new(seed, topology, workers);
        scenario_with(
            case.topology,
            |options, _| (options.workers, options.spare) = (workers, false),
            async |world| {
                world.note(format_args!("seed {seed}: {case:?}"));
                Box::pin(Run { world, case: &case }.check()).await;
            },
        );
    });
}
