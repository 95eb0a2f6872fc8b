//! Ichor disrupts nothing that real Ceph calls unsafe, and every acknowledged object reads back.
//!
//! Each worker runs a monitor and an OSD. Talos, the kubelets and Rook are stand-ins.
//!
//! The monitors, manager and OSDs are those of Ceph 16, and its `ok-to-stop` judges each stop of a daemon.

mod daemons;
mod hosts;
mod operator;
mod pools;
mod rook;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use ichor_bed::bed::BedOptions;
use ichor_bed::shared::SharedBed;
use ichor_test_env::TestEnv;
use ichor_test_env::rollout::{kubectl, rebooted};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use self::daemons::{Ceph, Daemon, MONITORS};

const HOSTS: [&str; 3] = ["worker-1", "worker-2", "worker-3"];
const SPREAD: [(&str, &str); 3] = [("0", HOSTS[0]), ("1", HOSTS[1]), ("2", HOSTS[2])];
const PATIENCE: Duration = Duration::from_mins(5);

fn options() -> BedOptions {
    BedOptions {
        control_planes: 1,
        workers: 3,
        agent_args: ["--divide-durations=5", "--hold-after=1h"]
            .map(str::to_owned)
            .to_vec(),
        ..ichor_test_env::options()
    }
}

struct Lab<'a> {
    env: &'a TestEnv,
    ceph: Ceph,
    began: Instant,
    daemons: RefCell<Vec<Daemon>>,
    /// The ID of a daemon that does not run, although its pod is Ready.
    silenced: Cell<Option<&'static str>>,
    /// Held while daemons start or stop.
    turn: tokio::sync::Mutex<()>,
    /// Ceph's answer before each disruption.
    verdicts: RefCell<Vec<Result<(), String>>>,
    acknowledged: RefCell<Vec<String>>,
}

/// What besides Ichor keeps a second host from stopping.
#[derive(Clone, Copy, PartialEq)]
enum Budgets {
    Kept,
    Absent,
}

fn with_ceph(bed: &'static SharedBed, budgets: Budgets, test: impl AsyncFnOnce(&Lab<'_>)) {
    bed.run(async |bed| {
        let mut env = TestEnv::unrestored(bed).await;
        env.patience = PATIENCE;
        let lab = &Lab {
            env: &env,
            ceph: Ceph::prepare().await,
            began: Instant::now(),
            daemons: RefCell::default(),
            silenced: Cell::default(),
            turn: tokio::sync::Mutex::default(),
            verdicts: RefCell::default(),
            acknowledged: RefCell::default(),
        };
        let owner = lab.install_rook().await;
        for (id, host) in MONITORS.into_iter().zip(HOSTS) {
            lab.deploy("mon", id, host).await;
        }
        let _manager = lab.ceph.spawn("ceph-mgr -f -i x --public-addr 127.0.0.1");
        let operator = async {
            lab.ceph.must("ceph quorum_status").await;
            lab.copy_status().await;
        };
        tokio::select! {
            () = Box::pin(lab.run_hosts()) => {}
            () = Box::pin(operator) => {}
            () = Box::pin(lab.protect_monitors()), if budgets == Budgets::Kept => {}
            () = Box::pin(lab.protect_osds(&owner)), if budgets == Budgets::Kept => {}
            () = Box::pin(lab.write()) => {}
            ended = timeout(PATIENCE * 6, Box::pin(test(lab))) => ended.unwrap(),
        }
    });
}

impl Lab<'_> {
    fn note(&self, line: std::fmt::Arguments<'_>) {
        println!("{:4} s: {line}", self.began.elapsed().as_secs());
    }

    /// Never returns. Each object contains its name.
    async fn write(&self) {
        for name in (0..u32::MAX).map(|index| format!("object-{index}")) {
            sleep(Duration::from_secs(2)).await;
            std::fs::write(self.ceph.path("object"), &name).unwrap();
            if self
                .ceph
                .run(&format!("rados -p data put {name} object"))
                .await
                .is_ok()
            {
                self.acknowledged.borrow_mut().push(name);
            }
        }
    }

    async fn until(&self, what: &str, holds: impl AsyncFn() -> bool) {
        let deadline = Instant::now() + PATIENCE;
        while !holds().await {
            assert!(
                Instant::now() < deadline,
                "no {what}\n{}",
                self.env.picture().await
            );
            sleep(Duration::from_secs(4)).await;
        }
        self.note(format_args!("{what}"));
    }

    /// Waits until kubectl exits with `code` and prints `part`, and returns its output.
    async fn until_prints(&self, line: &str, code: i32, part: &str) -> String {
        let last = RefCell::default();
        self.until(&format!("{part:?} from {line}"), async || {
            let ran = self.env.kubectl(&line.split(' ').collect::<Vec<_>>()).await;
            last.replace(ran.stdout.clone());
            ran.code == code && ran.stdout.contains(part)
        })
        .await;
        last.into_inner()
    }

    /// Adds OSDs and sets the pool's layout. Returns once the pool has data and accepts writes.
    async fn fill(&self, osds: &[(&'static str, &'static str)], size: u8, domain: &str) {
        self.add_osds(osds).await;
        self.set_pool(size, domain).await;
        self.until_filled().await;
    }

    /// Ceph answers `ok-to-stop` only after its manager has heard of every placement group.
    async fn until_filled(&self) {
        self.until_written(8).await;
        self.until("known placement groups", async || {
            let groups = self.status().await["pgmap"]["pgs_by_state"].to_string();
            groups.contains("active") && !groups.contains("unknown")
        })
        .await;
    }

    async fn add_osds(&self, osds: &[(&'static str, &'static str)]) {
        self.ceph.must("ceph quorum_status").await;
        for (id, host) in osds {
            self.deploy("osd", id, host).await;
        }
        let wanted = self.daemons.borrow().len() - MONITORS.len();
        self.until("running OSDs", async || {
            self.status().await["osdmap"]["num_up_osds"] == wanted
        })
        .await;
    }

    async fn until_written(&self, more: usize) {
        let before = self.acknowledged.borrow().len();
        self.until("written data", async || {
            self.acknowledged.borrow().len() >= before + more
        })
        .await;
    }

    /// Checks that Ceph allowed all `disruptions`, and that no data is lost.
    async fn verify(&self, disruptions: usize) {
        self.until("all verdicts", async || {
            self.verdicts.borrow().len() >= disruptions
        })
        .await;
        assert_eq!(*self.verdicts.borrow(), vec![Ok(()); disruptions]);
        self.until_written(2).await;
        let names = self.acknowledged.borrow().clone();
        for name in &names {
            assert_eq!(
                self.ceph.must(&format!("rados -p data get {name} -")).await,
                *name
            );
        }
        println!(
            "proof: Ceph allowed {disruptions} disruptions, and {} objects read back",
            names.len()
        );
    }

    async fn cancel_removal(&self, name: &str) {
        let old = self.env.machine(name).await;
        kubectl(self.env, &format!("ichor cancel {name}")).await;
        self.env.managed_again(&old).await;
    }
}

#[test]
fn a_rolling_reboot_and_an_upgrade_need_no_command() {
    static BED: SharedBed = SharedBed::own(options);
    with_ceph(&BED, Budgets::Kept, async |lab| {
        lab.fill(&SPREAD, 3, "host").await;
        lab.env.patch_cluster(json!({"spec": {"rollout": {"allowDowntime": true}, "workers": {"maxUnavailable": 3}}})).await;
        kubectl(lab.env, "ichor reboot --role worker --yes --queue").await;
        for count in 1..=7 {
            lab.until("the next reboot", async || rebooted(lab.env).len() >= count)
                .await;
            if count == 3 {
                kubectl(lab.env, "ichor upgrade --talos v1.14.2 --yes").await;
            }
        }
        kubectl(lab.env, "ichor upgrade -w").await;
        lab.verify(12).await;
    });
}

#[test]
fn the_wait_for_storage_alone_outlasts_a_slow_recovery_and_ceph_objects_without_it() {
    static BED: SharedBed = SharedBed::own(options);
    with_ceph(&BED, Budgets::Absent, async |lab| {
        lab.fill(&SPREAD, 3, "host").await;
        lab.ceph.must("ceph osd set norecover").await;
        kubectl(lab.env, "ichor reboot --role worker --yes --queue").await;
        lab.until("the first reboot", async || !rebooted(lab.env).is_empty())
            .await;
        lab.until_prints("ichor why", 0, "PG_DEGRADED").await;
        sleep(Duration::from_secs(70)).await;
        lab.verify(2).await;

        kubectl(
            lab.env,
            "annotate top --all ichor.maesh.dev/skip-storage-wait=true",
        )
        .await;
        let is_unsafe =
            |verdict: &Result<(), String>| verdict.as_ref().is_err_and(|why| why.contains("EBUSY"));
        lab.until("an unsafe disruption", async || {
            lab.verdicts.borrow().iter().any(is_unsafe)
        })
        .await;
    });
}

#[test]
fn a_wipe_keeps_the_quorum_of_the_monitors() {
    static BED: SharedBed = SharedBed::own(options);
    with_ceph(&BED, Budgets::Kept, async |lab| {
        let env = lab.env;
        lab.bind_volume().await;
        lab.fill(&SPREAD, 3, "host").await;
        lab.until_prints(
            "ichor plan remove worker-2",
            0,
            "Ceph has copies on other machines",
        )
        .await;
        lab.silenced.set(Some("a"));
        lab.until_prints("ichor plan remove worker-2", 4, "MON_DOWN")
            .await;
        let plan = lab
            .until_prints("ichor plan reboot worker-2", 4, "rook-ceph-mon-pdb")
            .await;
        assert!(
            !plan.contains("relax") && !plan.contains("patch pdb"),
            "{plan}"
        );
        env.delete("worker-2").await;
        env.stands_saying("worker-2", "LocalData", "MON_DOWN").await;

        // The removal stays queued while the silent monitor's machine gets a new boot disk.
        let machine = env.machine_of("worker-1");
        machine.power_off().await;
        machine.disk_gone();
        machine.disk_replaced();
        machine.power_on().await;
        kubectl(
            env,
            "wait tm/worker-1 --for=jsonpath={.status.maintenance.fingerprint} --timeout=3m",
        )
        .await;
        lab.silenced.set(None);
        kubectl(env, "ichor approve worker-1 --yes").await;
        env.gone("worker-2").await;
        env.delete("worker-3").await;
        env.stands_saying("worker-3", "LocalData", "would lose quorum")
            .await;
        lab.cancel_removal("worker-3").await;
        lab.verify(6).await;
    });
}

#[test]
fn a_pool_that_needs_one_host_blocks_its_wipe_until_the_data_has_moved() {
    static BED: SharedBed = SharedBed::own(options);
    with_ceph(&BED, Budgets::Absent, async |lab| {
        for (osds, size, domain, cause) in [
            (
                &[SPREAD[0], ("3", HOSTS[0])][..],
                2,
                "osd",
                "all OSDs are on one Node",
            ),
            (&SPREAD[1..], 3, "osd", "the failure domain osd"),
            (&[], 1, "host", "one copy"),
        ] {
            lab.fill(osds, size, domain).await;
            let answer = lab.ceph.run("ceph osd ok-to-stop 0 3").await;
            assert!(
                answer.as_ref().is_err_and(|why| why.contains("EBUSY")),
                "{cause}: {answer:?}"
            );
            lab.until_prints("ichor plan remove worker-1", 4, cause)
                .await;
            let rollout = lab
                .env
                .kubectl(&["ichor", "plan", "reboot", "--role=worker"])
                .await;
            assert!(rollout.stdout.contains(&format!("{cause}.")), "{rollout:?}");
        }
        // The manager's own pool has to fit on the two remaining hosts.
        for pool in lab
            .ceph
            .must("ceph osd pool ls")
            .await
            .lines()
            .filter(|pool| *pool != "data")
        {
            lab.ceph
                .must(&format!("ceph osd pool set {pool} size 2"))
                .await;
        }
        lab.env.delete("worker-1").await;
        let why = lab.until_prints("ichor why", 4, "ceph osd out").await;
        let advised = why
            .lines()
            .filter(|line| line.starts_with("  kubectl rook-ceph"));
        let advised: Vec<_> = advised
            .map(|line| &line[line.find("ceph osd").unwrap()..])
            .collect();
        let [out, check, back] = advised.try_into().unwrap();
        for command in [out, back, out] {
            lab.ceph.must(command).await;
        }
        lab.until("empty OSDs", async || lab.ceph.run(check).await.is_ok())
            .await;
        assert!(lab.verdicts.borrow().is_empty());
        for (index, id) in ["0", "3"].into_iter().enumerate() {
            kubectl(lab.env, &format!("delete deployment rook-ceph-osd-{id}")).await;
            lab.until("a stopped OSD", async || {
                lab.verdicts.borrow().len() > index
            })
            .await;
        }
        lab.env.gone("worker-1").await;
        lab.verify(4).await;
    });
}
