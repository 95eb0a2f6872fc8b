//! One random fault at a time during rolling reboots, trials or an upgrade, while a client writes.
//!
//! `ICHOR_SEED` selects the faults, their nodes and their times.
//!
//! Each test injects five faults, prints its seed and timeline, and checks that:
//!
//! - No acknowledged write is lost.
//! - Ichor disrupts no control plane while another has been faulty for a minute.
//! - `why` names a fault that has lasted two minutes, and its first command destroys nothing.
//! - The work finishes automatically, or after the printed `resume` for a reverted trial.
//!
//! To repeat the faults of a seed, run `make cluster-test FILTER=random_faults::trials ICHOR_SEED=1`.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use ichor_bed::advice::is_destructive;
use ichor_bed::cluster::{Cluster, Layout, MINUTE};
use ichor_bed::real_talos::faults::{Direction, Fault, Program};
use ichor_bed::real_talos::{address, name};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::clients::{stored_in_api, write_to_api};
use super::configuration::prepare;
use super::{run, scenario_with};

const FAULTS: [Fault; 10] = [
    Fault::PowerCut,
    Fault::PowerCut,
    Fault::Freeze {
        program: Program::ApiServer,
    },
    Fault::Freeze {
        program: Program::Etcd,
    },
    Fault::Freeze {
        program: Program::Kubelet,
    },
    Fault::Partition {
        direction: Direction::In,
    },
    Fault::Partition {
        direction: Direction::Out,
    },
    Fault::Partition {
        direction: Direction::Both,
    },
    Fault::BlockPort {
        port: 2380,
        direction: Direction::Both,
    },
    Fault::BlockPort {
        port: 50000,
        direction: Direction::In,
    },
];
/// The seconds that the faults of one seed last. The long ones have to be diagnosed.
const DURATIONS: [u64; 5] = [20, 45, 80, 120, 120];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    Reboots,
    Trials,
    Upgrade,
}

/// What changes when a machine is disrupted.
#[derive(Debug, PartialEq)]
struct Marks {
    reboots: usize,
    has_setting: Option<bool>,
}

struct Run<'c> {
    cluster: &'c Cluster,
    work: Work,
    seed: u64,
    round: usize,
    started: Instant,
    timeline: RefCell<Vec<String>>,
    violations: RefCell<Vec<String>>,
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        println!(
            "ICHOR_SEED={}\n{}",
            self.seed,
            self.timeline.borrow().join("\n")
        );
    }
}

impl Run<'_> {
    fn note(&self, text: impl std::fmt::Display) {
        self.cluster.terminal.log(&text);
        self.timeline
            .borrow_mut()
            .push(format!("{:>5} s {text}", self.started.elapsed().as_secs()));
    }

    fn violate(&self, text: String) {
        self.note(format_args!("VIOLATION: {text}"));
        self.violations.borrow_mut().push(text);
    }

    /// Runs a command as soon as the API and the webhook accept it.
    async fn insist(&self, command: &str) {
        run(self.cluster, &format!("until {command}; do sleep 5; done")).await;
    }

    async fn request(&mut self) {
        // The lab has only one newer release, and no fault may hit an idle cluster.
        if self.work == Work::Upgrade && self.round > 0 {
            self.work = Work::Reboots;
        }
        self.round += 1;
        self.note(format_args!("round {} of {:?}", self.round, self.work));
        let target = json!({"role": "controlplane"});
        let (kind, name, mut spec) = match self.work {
            Work::Reboots => (
                "TalosOperation",
                format!("round-{}", self.round),
                json!({"reboot": {"target": target}}),
            ),
            Work::Trials => {
                let patch =
                    json!({"cluster": {"apiServer": {"extraArgs": {"event-ttl": self.setting()}}}});
                (
                    "TalosConfigPatch",
                    "flag".to_owned(),
                    json!({"target": target, "patch": patch.to_string()}),
                )
            }
            Work::Upgrade => {
                let spec = json!({"spec": {"talos": {"version": "v1.14.1"}, "upgrades": {"backup": "Skip"}}});
                return self
                    .insist(&format!("kubectl patch tcl main --type merge -p '{spec}'"))
                    .await;
            }
        };
        spec["clusterRef"] = json!({"name": "main"});
        let object = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        self.insist(&format!(
            "kubectl apply --request-timeout=10s -f - <<<'{object}'"
        ))
        .await;
    }

    fn setting(&self) -> String {
        format!("{}h17m", self.round)
    }

    /// Also runs the `resume` that `why` prints for a reverted trial.
    async fn is_done(&self) -> bool {
        let (object, condition) = match self.work {
            Work::Reboots => (
                format!("top/round-{}", self.round),
                "jsonpath={.status.phase}=Complete",
            ),
            Work::Trials => ("tcp/flag".to_owned(), "condition=Ready"),
            Work::Upgrade => ("tcl/main".to_owned(), "condition=UpToDate"),
        };
        let found = self.why(0).await.unwrap_or_default();
        if let Some(resume) = found
            .iter()
            .filter_map(first_command)
            .find(|command| command.starts_with("kubectl ichor resume tcp/"))
        {
            self.note(resume);
            let _ = self.cluster.terminal.run(&format!("{resume} --yes")).await;
        }
        let wait = format!(
            "kubectl wait {object} --for={condition} --timeout=0 --request-timeout=5s &>/dev/null"
        );
        self.cluster.terminal.run(&wait).await.is_ok()
    }

    /// The findings, from the API server of any node but `faulty`.
    async fn why(&self, faulty: usize) -> Option<Vec<Value>> {
        for node in (1..=3).filter(|node| *node != faulty) {
            let why = format!(
                "kubectl ichor why -o json --request-timeout=5s --server https://{}:6443 >why.json || true",
                address(node)
            );
            run(self.cluster, &why).await;
            let text =
                std::fs::read_to_string(self.cluster.terminal.home().join("why.json")).unwrap();
            if let Ok(Value::Array(found)) =
                serde_json::from_str(&text).map(|mut report: Value| report["items"].take())
            {
                for item in &found {
                    println!(
                        "  {} {}: {} -> {:?}",
                        item["name"],
                        item["reason"],
                        item["message"],
                        first_command(item)
                    );
                }
                return Some(found);
            }
        }
        None
    }

    fn reboots(&self, node: usize) -> usize {
        self.cluster.nodes.boots(node).len() + usize::from(self.cluster.nodes.is_going_down(node))
    }

    async fn marks(&self, node: usize) -> Marks {
        let configuration = self
            .cluster
            .nodes
            .client(node)
            .unwrap()
            .configuration()
            .await;
        Marks {
            reboots: self.reboots(node),
            has_setting: configuration
                .ok()
                .map(|text| text.contains(&self.setting())),
        }
    }

    async fn inject(&self, node: usize, fault: Fault, duration: Duration) {
        let nodes = &self.cluster.nodes;
        let begin = async || {
            if nodes.is_going_down(node) && fault != Fault::PowerCut {
                return Err("the node is rebooting".to_owned());
            }
            nodes
                .inject(node, fault)
                .await
                .map_err(|error| error.to_string())
        };
        ichor_bed::wait::until(5 * MINUTE, "the fault to begin", begin)
            .await
            .unwrap();
        self.note(format_args!("{fault:?} on {} for {duration:?}", name(node)));
        let (end, reboots) = (tokio::time::Instant::now() + duration, self.reboots(node));
        sleep(duration.min(MINUTE)).await;
        if duration > MINUTE {
            let others = [node % 3 + 1, (node + 1) % 3 + 1];
            let before = futures::future::join_all(others.map(|other| self.marks(other))).await;
            tokio::time::sleep_until(end).await;
            if self.reboots(node) == reboots && self.is_in_force(node, fault).await {
                for (other, old) in others.into_iter().zip(before) {
                    let new = self.marks(other).await;
                    if new.reboots > old.reboots
                        || (old.has_setting, new.has_setting) == (Some(false), Some(true))
                    {
                        self.violate(format!("{} was disrupted during {fault:?}", name(other)));
                    }
                }
                if duration >= 2 * MINUTE {
                    self.check_diagnosis(node, fault).await;
                    self.note("checked why");
                }
            } else {
                self.note("not checked, because the fault had no lasting effect");
            }
        }
        nodes.heal(node).await.unwrap();
        self.note("the fault has ended");
    }

    /// A frozen process may have been replaced, and the Talos port stays open to an agent on its own node.
    async fn is_in_force(&self, node: usize, fault: Fault) -> bool {
        match fault {
            Fault::Freeze { .. } => run(self.cluster, "ps -eo state= | sort -u")
                .await
                .contains('T'),
            Fault::BlockPort { port: 50000, .. } => {
                super::leader(self.cluster).await.spec.unwrap().node_name != Some(name(node))
            }
            _ => true,
        }
    }

    async fn check_diagnosis(&self, node: usize, fault: Fault) {
        let Some(found) = self.why(node).await else {
            return self.violate(format!("why failed during {fault:?}"));
        };
        let names_it = |item: &Value| {
            item["name"] == name(node) || item["message"].as_str().unwrap().contains(&name(node))
        };
        if !found.iter().any(|item| {
            names_it(item) && (item["needsAttention"] == true || item["operation"].is_string())
        }) {
            self.violate(format!("why does not name {} during {fault:?}", name(node)));
        }
        for command in found
            .iter()
            .filter_map(first_command)
            .filter(|command| is_destructive(command))
        {
            self.violate(format!("why leads with {command} during {fault:?}"));
        }
    }

    /// Waits until the node has recovered, so that two faults never overlap.
    async fn until_serving(&self, node: usize) {
        let kubectl = format!(
            "kubectl --request-timeout=5s --server https://{}:6443",
            address(node)
        );
        self.insist(&format!("({kubectl} get --raw /readyz && {kubectl} wait node/{} --for=condition=Ready --timeout=0) &>/dev/null", name(node))).await;
    }

    async fn play(&mut self) {
        let mut random = StdRng::seed_from_u64(self.seed);
        let (mut faults, mut durations) = (FAULTS, DURATIONS);
        faults.shuffle(&mut random);
        durations.shuffle(&mut random);
        for (fault, seconds) in faults.into_iter().zip(durations) {
            if self.round == 0 || self.is_done().await {
                self.request().await;
            }
            sleep(Duration::from_secs(random.random_range(5..60))).await;
            let node = random.random_range(1..=3);
            self.inject(node, fault, Duration::from_secs(seconds)).await;
            self.until_serving(node).await;
        }
        let deadline = Instant::now() + 25 * MINUTE;
        while !self.is_done().await {
            assert!(Instant::now() < deadline, "the work did not finish");
            sleep(Duration::from_secs(15)).await;
        }
        self.note("the work is done");
    }
}

fn first_command(item: &Value) -> Option<&str> {
    let steps = item["advice"]["steps"].as_array().into_iter().flatten();
    steps
        .chain([&item["advice"]])
        .find_map(|step| step["command"].as_str())
}

fn survives(work: Work) {
    scenario_with(
        Layout {
            previous_talos: work == Work::Upgrade,
            ..Layout::control_planes(3)
        },
        async |cluster| {
            let seed = std::env::var("ICHOR_SEED").map_or_else(
                |_| rand::random::<u32>().into(),
                |seed| seed.parse().unwrap(),
            );
            prepare(cluster).await;
            let mut run = Run {
                cluster,
                work,
                seed,
                round: 0,
                started: Instant::now(),
                timeline: RefCell::default(),
                violations: RefCell::default(),
            };
            run.note(format_args!("seed {seed}"));
            let stop = CancellationToken::new();
            let play = async {
                Box::pin(run.play()).await;
                stop.cancel();
            };
            let (writes, ()) = tokio::join!(write_to_api(cluster, &stop), play);
            writes.verify(
                &format!("{work:?} with {} faults of seed {seed}", DURATIONS.len()),
                &stored_in_api(cluster).await,
            );
            assert_eq!(*run.violations.borrow(), [""; 0]);
        },
    );
}

#[test]
fn reboots_survive() {
    survives(Work::Reboots);
}

#[test]
fn trials_survive() {
    survives(Work::Trials);
}

#[test]
fn upgrade_survives() {
    survives(Work::Upgrade);
}
