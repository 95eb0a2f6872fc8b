//! Ties Ceph's daemons to their pods and machines, and asks Ceph before one of them stops.

use std::collections::BTreeMap;
use std::time::Duration;

use ichor_rules::drain::workloads::is_serving;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;
use tokio::time::{Instant, sleep};

use super::Lab;
use super::daemons::Daemon;

/// Without a readiness probe, a pod is Ready before its daemon serves.
const STARTUP: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Slot {
    /// The UID of the pod, and the boot of its machine.
    container: Option<(String, String)>,
    starts_at: Option<Instant>,
    process: Option<Child>,
    /// Talos' node ID, which a wipe replaces.
    installation: Option<String>,
}

impl Lab<'_> {
    /// The UID of the pod of each daemon that has a Ready one.
    pub async fn serving(&self) -> BTreeMap<Daemon, String> {
        let pods = Api::<Pod>::default_namespaced(self.env.admin.clone());
        let pods = pods.list(&ListParams::default()).await.unwrap();
        let find = |own: &Daemon| {
            let pod = pods.iter().find(|pod| {
                is_serving(pod) && pod.labels().get(own.kind).is_some_and(|id| id == own.id)
            })?;
            Some((own.clone(), pod.uid()?))
        };
        self.daemons.borrow().iter().filter_map(find).collect()
    }

    /// Never returns.
    pub async fn run_hosts(&self) {
        let mut slots: BTreeMap<Daemon, Slot> = BTreeMap::new();
        loop {
            sleep(Duration::from_millis(500)).await;
            let _turn = self.turn.lock().await;
            let serving = self.serving().await;
            for daemon in serving.keys() {
                slots.entry(daemon.clone()).or_default();
            }
            let mut stopping = Vec::new();
            for (daemon, slot) in &mut slots {
                let machine = self.env.machine_of(daemon.host).now();
                let runs =
                    machine.powered && machine.configured && self.silenced.get() != Some(daemon.id);
                let container = serving
                    .get(daemon)
                    .filter(|_| runs)
                    .map(|uid| (uid.clone(), machine.boot_id));
                if container != slot.container {
                    slot.starts_at = container.as_ref().map(|_| Instant::now() + STARTUP);
                    slot.container = container;
                    let signal = if serving.contains_key(daemon) {
                        Signal::KILL
                    } else {
                        Signal::TERM
                    };
                    stopping.extend(
                        slot.process
                            .take()
                            .map(|process| (daemon.clone(), process, signal)),
                    );
                }
            }
            self.stop(stopping).await;
            for (daemon, slot) in slots.iter_mut().filter(|(_, slot)| slot.process.is_none()) {
                let installation = self.env.machine_of(daemon.host).now().node_id;
                if daemon.kind == "mon"
                    && slot
                        .installation
                        .take_if(|own| Some(&*own) != installation.as_ref())
                        .is_some()
                {
                    // The others notice a stopped monitor after some seconds. During their election, Ceph refuses everything.
                    self.until("a quorum without the monitor", async || {
                        let names = self.status().await["quorum_names"].take();
                        names.as_array().is_some_and(|names| {
                            !names.is_empty() && !names.contains(&daemon.id.into())
                        })
                    })
                    .await;
                    self.judge(&format!("ceph mon ok-to-stop {}", daemon.id))
                        .await;
                    std::fs::remove_dir_all(self.ceph.path(&format!("mon.{}", daemon.id))).unwrap();
                    self.note(format_args!("the store of monitor {} is wiped", daemon.id));
                }
                if slot.starts_at.take_if(|at| *at <= Instant::now()).is_some() {
                    self.note(format_args!("{daemon:?} starts"));
                    (slot.process, slot.installation) =
                        (Some(self.ceph.start(daemon).await), installation);
                }
            }
        }
    }

    /// The daemons outlive their pods until Ceph has answered, so that it judges the state before the disruption.
    async fn stop(&self, daemons: Vec<(Daemon, Child, Signal)>) {
        for kind in ["osd", "mon"] {
            let ids: Vec<_> = daemons
                .iter()
                .filter(|(own, ..)| own.kind == kind)
                .map(|(own, ..)| own.id)
                .collect();
            if !ids.is_empty() {
                self.judge(&format!("ceph {kind} ok-to-stop {}", ids.join(" ")))
                    .await;
            }
        }
        for (_, mut process, signal) in daemons {
            kill_process(
                Pid::from_raw(process.id().unwrap().cast_signed()).unwrap(),
                signal,
            )
            .unwrap();
            process.wait().await.unwrap();
        }
    }

    async fn judge(&self, question: &str) {
        let answer = self.ceph.run(question).await;
        self.note(format_args!("{question}: {:?}", answer.as_ref().map(drop)));
        self.verdicts
            .borrow_mut()
            .push(answer.map(drop).map_err(|why| format!("{question}: {why}")));
    }
}
