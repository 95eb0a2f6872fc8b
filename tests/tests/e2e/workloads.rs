//! Reboots with the software that real clusters run: operators, DaemonSets and static pods.

use ichor_api::TalosOperation;
use ichor_api::conditions::READY;
use ichor_tests::bed::BedOptions;
use ichor_tests::playground::command::Workload;
use ichor_tests::shared::SharedBed;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, ResourceExt as _};

use crate::common::{self, History, Stage};
use crate::rollout::{kubectl, reboot, rebooted, until, until_complete, until_reason};

static BED: SharedBed = SharedBed::slow(|| -> BedOptions {
    let mut options = common::options();
    let waits = ["--return-wait=5m", "--daemon-set-wait=10m"];
    options.agent_args.extend(waits.map(str::to_owned));
    options
});

fn on_bed(test: impl AsyncFnOnce(&Stage)) {
    BED.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        test(stage).await;
        kubectl(
            stage,
            "delete daemonsets,deployments,pdb,pods,talosoperations --all",
        )
        .await;
    });
}

pub async fn start(stage: &Stage, workload: Workload) {
    let name = stage.bed.add_workload(&workload).await.unwrap();
    if name.starts_with("pod/") {
        let budget = name.replace("pod/", "pdb/");
        kubectl(
            stage,
            &format!("wait {budget} --for=jsonpath={{.status.currentHealthy}}=1"),
        )
        .await;
    } else if name.starts_with("deployment/") {
        kubectl(stage, &format!("rollout status {name}")).await;
    }
}

pub async fn until_daemon_set_is_ready(stage: &Stage) {
    let nodes = stage
        .nodes()
        .list(&kube::api::ListParams::default())
        .await
        .unwrap();
    let ready = format!(
        "--for=jsonpath={{.status.numberReady}}={}",
        nodes.items.len()
    );
    kubectl(stage, &format!("wait daemonset/cni --timeout=100s {ready}")).await;
}

/// Every message of an operation so far.
fn messages(stage: &Stage, name: &str) -> Vec<String> {
    let versions = stage.history.operations.versions().into_iter();
    let own = versions.filter(|operation| operation.name_any() == name);
    own.filter_map(|operation| Some(operation.status?.message))
        .collect()
}

async fn stays_at(stage: &Stage, what: &str, machines: &[&str]) {
    let check = async || {
        let found = rebooted(stage);
        (found == machines)
            .then_some(())
            .ok_or(format!("{found:?}"))
    };
    stage.stays(what, check).await;
}

#[test]
fn a_budget_that_lifts_after_the_cordon_blocks_no_command() {
    on_bed(async |stage| {
        let node = "worker-1".to_owned();
        start(stage, Workload::InstanceManager { node }).await;
        let plan = kubectl(stage, "ichor plan reboot worker-1").await;
        assert!(
            plan.contains("Longhorn") && !plan.contains("relax"),
            "{plan}"
        );
        for command in [
            "plan remove worker-1",
            "reboot --role worker --dry-run",
            "shutdown worker-1 --dry-run",
        ] {
            kubectl(stage, &format!("ichor {command}")).await;
        }

        // Any other PodDisruptionBudget still blocks the plan.
        stage.blocked_pod("worker-1").await;
        assert_eq!(
            stage
                .kubectl(&["ichor", "plan", "reboot", "worker-1"])
                .await
                .code,
            4
        );
        stage.free("worker-1").await;

        let created = kubectl(stage, "ichor reboot worker-1 -o name").await;
        let name = created.trim().split_once('/').unwrap().1;
        until_complete(stage, name).await;
        let messages = messages(stage, name);
        assert!(
            messages.iter().all(|m| !m.contains("blocked")),
            "{messages:?}"
        );
    });
}

#[test]
fn a_pod_that_tolerates_the_cordon_is_evicted_once_and_stays_protected() {
    on_bed(async |stage| {
        let node = "worker-2".to_owned();
        start(stage, Workload::Returning { node }).await;
        let pods = History::record(Api::<Pod>::namespaced(stage.admin.clone(), "default")).await;
        // Holds the drain until the returned pod has a PodDisruptionBudget.
        stage.blocked_pod("worker-2").await;
        let name = reboot(stage, "worker-2").await;
        until_reason(stage, &name, "DrainFailed").await;
        kubectl(
            stage,
            "create pdb operator --selector=app=operator-worker-2 --min-available=1",
        )
        .await;
        kubectl(
            stage,
            "wait pdb/operator --for=jsonpath={.status.currentHealthy}=1",
        )
        .await;
        stage.free("worker-2").await;

        let names_the_pod = |o: &TalosOperation| {
            let message = &o.status.as_ref().unwrap().message;
            message.contains("default/operator-worker-2-")
                && message.contains("after it was cordoned")
        };
        until(stage, &name, "the returned pod to block", names_the_pod).await;
        stays_at(stage, "the reboot is blocked", &[]).await;
        kubectl(stage, "delete pdb operator").await;
        until_complete(stage, &name).await;

        let mut evicted: Vec<_> = pods.versions();
        evicted.retain(|pod| {
            pod.metadata.deletion_timestamp.is_some()
                && pod.status.as_ref().unwrap().phase.as_deref() == Some("Running")
        });
        let evicted: std::collections::BTreeSet<_> = evicted.iter().map(Pod::name_any).collect();
        assert_eq!(evicted.len(), 1, "{evicted:?}");
    });
}

#[test]
fn the_progress_of_a_drain_never_runs_backwards() {
    on_bed(async |stage| {
        for name in ["a", "b"] {
            stage.run(stage.pod(name, name, "worker-1").await).await;
        }
        stage.blocked_pod("worker-1").await;
        let name = reboot(stage, "worker-1").await;
        until_reason(stage, &name, "DrainFailed").await;
        stays_at(stage, "the drain is blocked", &[]).await;
        stage.free("worker-1").await;
        until_complete(stage, &name).await;
        let messages = messages(stage, &name);
        let after = |prefix: &str| -> Vec<_> {
            let rests = messages
                .iter()
                .filter_map(|m| Some(m.split_once(prefix)?.1));
            rests.collect()
        };
        let (blocked, draining) = (
            after("remaining on Node worker-1: "),
            after("draining Node worker-1: "),
        );
        assert!(
            !blocked.is_empty() && blocked.iter().all(|m| m.contains(" of 3")),
            "{blocked:?}"
        );
        assert!(
            draining.iter().all(|m| m.ends_with(" left")) && draining.iter().rev().is_sorted(),
            "{draining:?}"
        );
    });
}

#[test]
fn the_next_worker_waits_for_the_daemon_sets_of_the_previous_one() {
    on_bed(async |stage| {
        let worker = stage.machine_of("worker-1");
        let version = worker.system().version;
        let broken_on = format!("{version}-slow");
        start(
            stage,
            Workload::Network {
                broken_on: broken_on.clone(),
            },
        )
        .await;
        until_daemon_set_is_ready(stage).await;
        worker.edit_system(|system| system.version = broken_on);
        let name = reboot(stage, "worker-1 worker-2").await;
        until_reason(stage, &name, "AwaitingDaemonSets").await;
        stage.until_cordoned("worker-1", false).await;
        stage.until_unlocked().await;
        stays_at(stage, "worker-1 keeps its slot", &["worker-1"]).await;
        assert_eq!(stage.kubectl(&["ichor", "why", "worker-1"]).await.code, 0);

        // The machine also fills the slot of another rollout.
        let other = reboot(stage, "worker-2 cp-1").await;
        until_reason(stage, &other, "Queued").await;
        stays_at(stage, "the other rollout waits", &["worker-1"]).await;
        kubectl(stage, &format!("delete top {other}")).await;

        // A new agent continues the wait.
        let agents = stage.bed.agents().unwrap();
        agents.kill(None).await.unwrap();
        agents.start_again(None).await.unwrap();
        agents.wait_ready(1, common::SOON).await.unwrap();
        kubectl(stage, "annotate pods -l app=cni ichor-bed/broken-on-").await;
        until_complete(stage, &name).await;
        assert_eq!(rebooted(stage), ["worker-1", "worker-2"]);

        // The reboot of a single machine only warns.
        kubectl(stage, "ichor reboot worker-1 -w").await;
        let warnings = "get events --field-selector type=Warning,reason=DaemonSetNotReady -o name";
        assert_eq!(kubectl(stage, warnings).await.lines().count(), 1);
        worker.edit_system(|system| system.version = version);
        kubectl(stage, "ichor reboot worker-1 -w").await;
    });
}

#[test]
fn a_control_plane_has_not_recovered_until_its_static_pods_are_ready() {
    on_bed(async |stage| {
        let node = stage.machine_of("cp-3");
        node.hold_static_pods(true);
        let name = reboot(stage, "cp-3 cp-2").await;
        let says = |part: &'static str| {
            move |o: &TalosOperation| o.status.as_ref().is_some_and(|s| s.message.contains(part))
        };
        until(
            stage,
            &name,
            "the missing pods",
            says("no Ready pod kube-system/kube-apiserver-cp-3"),
        )
        .await;
        node.hold_api_server(true);
        node.hold_static_pods(false);
        until(
            stage,
            &name,
            "the crashing pod",
            says("kube-apiserver-cp-3 not ready"),
        )
        .await;
        stays_at(stage, "cp-3 has not recovered", &["cp-3"]).await;
        node.hold_api_server(false);

        let ended = until(stage, &name, "its end", |o| o.phase().is_over()).await;
        let (machine, cluster) = (stage.machine("cp-2").await, stage.cluster().await);
        assert_eq!(ended.status.unwrap().progress.as_deref(), Some("2/2"));
        assert_eq!(machine.condition(READY).unwrap().reason, "Healthy");
        assert_eq!(cluster.status.unwrap().etcd.unwrap().healthy, 3);
        let messages = messages(stage, &name);
        assert!(
            messages.iter().all(|m| !m.contains("--skip")),
            "{messages:?}"
        );
    });
}

#[test]
fn an_outdated_crd_cannot_disable_the_wait_for_daemon_sets() {
    on_bed(async |stage| {
        let rename = async |from: &str, to: &str| {
            let fields = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties/machines/items/properties";
            let patch =
                format!(r#"[{{"op":"move","from":"{fields}/{from}","path":"{fields}/{to}"}}]"#);
            kubectl(
                stage,
                &format!("patch crd/talosoperations.ichor.maesh.dev --type=json -p {patch}"),
            )
            .await;
        };
        rename("daemonSets", "other").await;
        let broken_on = "none".to_owned();
        start(stage, Workload::Network { broken_on }).await;
        until_daemon_set_is_ready(stage).await;
        let name = reboot(stage, "worker-1").await;
        until_reason(stage, &name, "OutcomeUnknown").await;
        stays_at(stage, "nothing is rebooted", &[]).await;

        rename("other", "daemonSets").await;
        kubectl(stage, &format!("ichor resume {name}")).await;
        until_complete(stage, &name).await;
    });
}
