use ichor_api::machine::TalosMachineStatus;
use serde_json::json;

use super::*;
use crate::tests::patch;
use crate::{due, plan};

const BASE: &str = "version: v1alpha1\nmachine:\n  type: controlplane\n";

/// Control planes, and an agent that finds every boot healthy unless a test fails it.
struct Cluster {
    machines: Vec<TalosMachine>,
    configs: Vec<String>,
    boots: Vec<usize>,
    patches: Vec<ParsedPatch>,
    reboots: Reboots,
}

impl Cluster {
    fn new(size: usize) -> Self {
        let machine = |index| {
            serde_json::from_value(json!({
                "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
                "metadata": {"name": format!("cp-{index}"), "uid": format!("{index}")},
                "spec": {"clusterRef": {"name": "demo"}, "role": "controlplane", "approved": true, "address": "192.0.2.1"},
                "status": {"conditions": [{"type": "Ready", "status": "True", "reason": "Healthy", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]},
            }))
            .unwrap()
        };
        Self {
            machines: (0..size).map(machine).collect(),
            configs: vec![BASE.to_owned(); size],
            boots: vec![0; size],
            patches: Vec::new(),
            reboots: Reboots::default(),
        }
    }

    fn status(&mut self, index: usize) -> &mut TalosMachineStatus {
        self.machines[index].status.as_mut().unwrap()
    }

    fn step(&mut self, index: usize) {
        let (machine, text) = (&self.machines[index], &self.configs[index]);
        let all: Vec<_> = self.machines.iter().collect();
        let boot = self.boots[index].to_string();
        let context = Context::new(&self.patches, machine);
        let plan = |wanted: &Wanted| {
            plan(&context, on_record(machine), wanted, text, text, &boot).unwrap()
        };
        let due = due(&self.patches, machine, &all);
        let gated = gate(&due, &plan(&due).entries, machine, &all, &self.reboots);
        let plan = plan(&gated.wanted);
        if let Some(text) = plan.text {
            self.configs[index] = text;
        }
        let status = self.status(index);
        (status.configuration, status.pending_boot_changes) = (plan.entries, gated.pending);
        if let Some(failure) = &mut status.boot_failure {
            failure.reverted |= !status.configuration.iter().any(is_superseded);
        }
    }

    fn converge(&mut self) {
        for index in 0..6 * self.machines.len() {
            self.step(index % self.machines.len());
        }
    }

    fn apply(&mut self, text: &str) {
        self.patches = vec![patch("p", 0, text)];
        self.patches[0].entries.as_ref().unwrap();
        self.converge();
    }

    fn boot(&mut self, index: usize) {
        self.boots[index] += 1;
        self.converge();
    }

    fn roll_out(&mut self, text: &str) {
        self.apply(text);
        (0..self.machines.len()).for_each(|index| self.boot(index));
        assert_eq!(self.waiting(), 0);
    }

    fn fail_boot(&mut self, index: usize) {
        self.boots[index] += 1;
        self.step(index);
        let status = self.status(index);
        status.boot_failure = Some(BootFailure {
            changes: in_flight(&status.configuration),
            boot_id: "failed".to_owned(),
            cause: String::new(),
            operation: None,
            reverted: false,
        });
        self.converge();
    }

    fn has(&self, text: &str) -> Vec<bool> {
        self.configs.iter().map(|c| c.contains(text)).collect()
    }

    fn waiting(&self) -> usize {
        self.machines.iter().filter(|m| m.waits_for_boot()).count()
    }
}

fn etcd(arguments: &str) -> String {
    format!("cluster: {{etcd: {{extraArgs: {{{arguments}}}}}}}")
}

#[test]
fn a_change_and_its_removal_are_staged_on_the_others_after_the_canary_has_booted() {
    let mut cluster = Cluster::new(3);
    for (text, has) in [(etcd("max-wals: 77"), true), (etcd(""), false)] {
        cluster.apply(&text);
        assert_eq!(cluster.waiting(), 3);
        cluster.boot(1);
        assert_eq!(cluster.has("77"), [has, !has, !has]);
        cluster.boot(0);
        assert_eq!(cluster.has("77"), [has; 3]);
        cluster.roll_out(&text);
    }
}

#[test]
fn canceling_a_staged_change_needs_no_reboot() {
    for (running, staged) in [
        ("", "max-wals: 88"),
        ("max-wals: 77", "max-wals: 88"),
        ("max-wals: 77", ""),
    ] {
        let mut cluster = Cluster::new(3);
        cluster.roll_out(&etcd(running));
        let before = cluster.configs.clone();
        cluster.apply(&etcd(staged));
        assert_eq!(cluster.waiting(), 3);
        cluster.apply(&etcd(running));
        assert_eq!((cluster.waiting(), cluster.configs), (0, before));
    }
}

#[test]
fn a_failed_change_returns_to_the_last_working_value_until_it_is_resumed() {
    for (running, bad) in [
        ("", "max-wals: 88"),
        ("max-wals: 77", "max-wals: 88"),
        ("max-wals: 77", ""),
    ] {
        let mut cluster = Cluster::new(3);
        cluster.roll_out(&etcd(running));
        let before = cluster.configs.clone();
        cluster.apply(&etcd(bad));
        cluster.fail_boot(0);
        assert_eq!((cluster.waiting(), &cluster.configs), (1, &before));
        cluster.boot(0);
        cluster.apply(&etcd(running));
        cluster.apply(&etcd(bad));
        assert_eq!((cluster.waiting(), &cluster.configs), (0, &before));
        cluster.status(0).boot_failure = None;
        cluster.converge();
        assert_eq!(cluster.waiting(), 3);
    }
}

#[test]
fn a_failure_on_a_later_machine_unstages_the_rest_and_a_new_value_proceeds() {
    let mut cluster = Cluster::new(3);
    cluster.apply(&etcd("max-wals: 77"));
    cluster.boot(0);
    cluster.fail_boot(1);
    assert_eq!(cluster.has("77"), [true, false, false]);
    cluster.apply(&etcd("max-wals: 88"));
    assert_eq!(cluster.has("88"), [false; 3]);
    cluster.boot(1);
    assert_eq!(cluster.has("88").iter().filter(|has| **has).count(), 1);
}

#[test]
fn a_sole_control_plane_holds_a_change_only_while_its_reboot_is_authorized() {
    let mut cluster = Cluster::new(1);
    for authorized in [false, true, false] {
        cluster.reboots.overridden = Vec::from_iter(authorized.then(|| "cp-0".to_owned()));
        cluster.apply(&etcd("max-wals: 77"));
        assert_eq!(
            (cluster.waiting(), cluster.has("77")),
            (1, vec![authorized])
        );
    }
}

#[test]
fn a_value_found_on_a_machine_needs_no_reboot_and_proves_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.configs[2] += &etcd("max-wals: 77");
    cluster.apply(&etcd("max-wals: 77"));
    assert_eq!(
        (cluster.waiting(), cluster.has("77")),
        (2, vec![true, false, true])
    );
}

#[test]
fn a_new_module_is_live_but_its_parameters_and_removal_need_a_reboot() {
    for template in [
        "machine: {kernel: {modules: [{name: zfs, parameters: [zfs_arc_max=SIZE]}]}}",
        "{apiVersion: v1alpha1, kind: KernelModuleConfig, name: zfs, parameters: [zfs_arc_max=SIZE]}",
    ] {
        let mut cluster = Cluster::new(3);
        cluster.apply(&template.replace("SIZE", "77"));
        assert_eq!((cluster.waiting(), cluster.has("77")), (0, vec![true; 3]));
        cluster.apply(&template.replace("SIZE", "88"));
        assert_eq!(
            (cluster.waiting(), cluster.has("88")),
            (3, vec![true, false, false])
        );
        assert_eq!(cluster.has("77"), [false, true, true]);
        cluster.roll_out(&template.replace("SIZE", "88"));
        cluster.apply("machine: {}");
        assert_eq!(cluster.waiting(), 3);
    }
}

#[test]
fn a_change_that_an_earlier_release_staged_can_be_reverted() {
    let mut cluster = Cluster::new(3);
    cluster.roll_out(&etcd("max-wals: 77"));
    cluster.apply(&etcd("max-wals: 88"));
    cluster.status(0).configuration[0].previous = None;
    cluster.fail_boot(0);
    assert_eq!(cluster.has("77"), [true; 3]);
}

#[test]
fn two_control_planes_stage_nothing_even_with_override() {
    let mut cluster = Cluster::new(2);
    cluster.reboots.overridden = vec!["cp-0".to_owned(), "cp-1".to_owned()];
    cluster.apply(&etcd("max-wals: 77"));
    assert_eq!((cluster.waiting(), cluster.has("77")), (2, vec![false; 2]));
}

#[test]
fn a_canary_that_is_being_removed_still_holds_the_change_back() {
    let mut cluster = Cluster::new(5);
    cluster.apply(&etcd("max-wals: 77"));
    cluster.machines[0].metadata.deletion_timestamp =
        serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
    cluster.converge();
    assert_eq!(cluster.has("77")[1..], [false; 4]);
}

#[test]
fn a_change_that_an_earlier_release_staged_everywhere_stays_on_one_machine() {
    let mut cluster = Cluster::new(3);
    cluster.apply(&etcd("max-wals: 77"));
    cluster.status(0).configuration[0].previous = None;
    for index in 1..3 {
        cluster.machines[index].status = Some(cluster.status(0).clone());
    }
    cluster.configs = vec![cluster.configs[0].clone(); 3];
    cluster.converge();
    assert_eq!(
        (cluster.waiting(), cluster.has("77")),
        (3, vec![true, false, false])
    );
}

#[test]
fn nothing_new_is_staged_while_an_upgrade_is_due() {
    let mut cluster = Cluster::new(3);
    cluster.apply(&etcd("max-wals: 77"));
    cluster.reboots.upgrade_due = true;
    cluster.converge();
    cluster.boot(0);
    assert_eq!(cluster.has("77"), [true, false, false]);
    cluster.reboots.upgrade_due = false;
    cluster.converge();
    assert_eq!(cluster.has("77"), [true; 3]);
}

#[test]
fn an_adopted_value_proves_nothing_until_the_machine_boots_with_an_edit() {
    let mut cluster = Cluster::new(3);
    cluster.configs[2] += &etcd("max-wals: 77");
    for (value, expected) in [("77", [true, false, true]), ("88", [true, false, false])] {
        cluster.patches = vec![patch("p", 0, &etcd(&format!("max-wals: {value}")))];
        cluster.patches[0].patch.spec.adopt = true;
        cluster.converge();
        assert_eq!(cluster.has(value), expected);
    }
    cluster.boot(0);
    assert_eq!(cluster.has("88"), [true; 3]);
    cluster.fail_boot(2);
    assert_eq!(cluster.has("77"), [false, false, true]);
}

proptest::proptest! {
    #[test]
    fn at_most_one_machine_would_boot_with_an_untested_value(
        events in proptest::collection::vec((0..10_u8, 0..3_usize), 0..80),
    ) {
        let mut cluster = Cluster::new(3);
        let mut booted = vec![BASE.to_owned()];
        for (number, (event, index)) in events.into_iter().enumerate() {
            match event {
                0 => cluster.patches = vec![patch("p", 0, &etcd(&format!("max-wals: {number}")))],
                1 => {
                    cluster.boots[index] += 1;
                    booted.push(cluster.configs[index].clone());
                }
                2 => cluster.reboots.queue = (0..=index).rev().map(|i| format!("cp-{i}")).collect(),
                _ => cluster.step(index),
            }
            let untested = cluster.configs.iter().filter(|c| !booted.contains(c));
            proptest::prop_assert!(untested.count() <= 1, "{:?}", cluster.configs);
        }
        // One rolling reboot finishes the rollout, whichever machine is the canary.
        for index in (0..3).rev() {
            cluster.reboots.queue = (0..=index).rev().map(|i| format!("cp-{i}")).collect();
            cluster.converge();
            cluster.reboots.queue.remove(0);
            cluster.boot(index);
        }
        proptest::prop_assert_eq!(cluster.waiting(), 0);
    }
}
