//! Rollouts of configuration changes to four workers.

use std::collections::BTreeSet;

use ichor_api::TalosMachine;
use ichor_api::conditions::CONFIG_APPLIED;
use ichor_api::machine::EntryState;
use ichor_machine_config::on_record;
use ichor_tests::shared::SharedBed;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::{reboot, rebooted, until_complete};
use crate::common::{self, Stage, on_stage, patches};

const WORKERS: [&str; 4] = ["worker-1", "worker-2", "worker-3", "worker-4"];

static BED: SharedBed = SharedBed::slow(|| {
    let mut options = common::options();
    options.workers = 4;
    options
        .agent_args
        .push("--configuration-trial=30s".to_owned());
    options
});

async fn set_zones(stage: &Stage, zones: [Option<&str>; 4]) {
    for (name, zone) in WORKERS.into_iter().zip(zones) {
        let label =
            Patch::Merge(json!({"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}}));
        stage
            .nodes()
            .patch(name, &PatchParams::default(), &label)
            .await
            .unwrap();
    }
}

#[test]
#[ignore = "make proof: needs its own cluster"]
fn a_pause_holds_only_trials_which_then_keep_the_worker_limit_and_zones() {
    on_stage(&BED, async |stage| {
        let spec = json!({"configuration": {"settle": "1s"}, "workers": {"maxUnavailable": 2}, "rollout": {"paused": true}});
        stage.patch_cluster(json!({"spec": spec})).await;
        set_zones(stage, ["a", "b", "a", "a"].map(Some)).await;
        let text = "machine: {sysctls: {vm.swappiness: \"10\"}, kubelet: {extraMounts: [{destination: /var/mnt/data, type: bind, source: /var/mnt/data, options: [bind, rshared, rw]}]}}";
        patches::apply(stage, &patches::patch("mixed", "worker", text)).await;
        for name in WORKERS {
            let is_held = |m: &TalosMachine| {
                let is_live = on_record(m).iter().any(|e| e.state == EntryState::Applied);
                let waits = m
                    .condition(CONFIG_APPLIED)
                    .is_some_and(|c| c.reason == "Waiting");
                (is_live && waits)
                    .then_some(())
                    .ok_or(format!("{:?}", m.status))
            };
            stage
                .until_machine(name, "have only the live change", is_held)
                .await;
        }
        for name in WORKERS {
            assert!(
                !stage
                    .machine_of(name)
                    .active_config()
                    .contains("/var/mnt/data"),
                "{name}"
            );
        }
        stage.until_unlocked().await;

        stage
            .patch_cluster(json!({"spec": {"rollout": null}}))
            .await;
        patches::until(stage, "mixed", "Applied").await;
        let mut restarting = BTreeSet::new();
        for machine in stage.history.machines.versions() {
            if on_record(&machine)
                .iter()
                .any(|e| e.is_open() && e.map == "machine.kubelet.extraMounts")
            {
                restarting.insert(machine.name_any());
            } else {
                restarting.remove(&machine.name_any());
            }
            assert!(restarting.len() <= 2, "{restarting:?}");
            assert!(
                restarting.len() == 1 || !restarting.contains("worker-2"),
                "two zones: {restarting:?}"
            );
        }
        patches::delete(stage, "mixed").await;
        patches::until_unpatched(stage).await;
        set_zones(stage, [None; 4]).await;
    });
}

#[test]
#[ignore = "make proof: needs its own cluster"]
fn workers_that_reboot_together_are_all_staged_first() {
    on_stage(&BED, async |stage| {
        let spec = json!({"configuration": {"settle": "1s"}, "workers": {"maxUnavailable": 3}});
        stage.patch_cluster(json!({"spec": spec})).await;
        let text =
            "apiVersion: v1alpha1\nkind: EnvironmentConfig\nvariables: {no_proxy: example.com}\n";
        patches::apply(stage, &patches::from_secret(stage, "proxy", text).await).await;
        patches::until(stage, "proxy", "RebootPending").await;
        let hold = |held| {
            for name in &WORKERS[1..] {
                stage.machine_of(name).hold_boot(held);
            }
        };
        hold(true);
        let name = reboot(stage, "--role worker").await;
        let all_sent = async || {
            (rebooted(stage) == WORKERS)
                .then_some(())
                .ok_or(format!("{:?}", rebooted(stage)))
        };
        stage
            .wait("three workers to reboot together", all_sent)
            .await;
        hold(false);
        until_complete(stage, &name).await;
        patches::until(stage, "proxy", "Applied").await;
        assert_eq!(rebooted(stage), WORKERS);
    });
}
