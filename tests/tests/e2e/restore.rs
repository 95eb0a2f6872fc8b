//! After an etcd restore, pending work needs fresh consent.

use ichor_api::restore::{HeldWork, HeldWorkKind};
use ichor_api::{ConditionStatus, names};
use ichor_talos::Stage as TalosStage;
use ichor_tests::bed::{AgentPlacement, BedOptions, EtcdMode};
use ichor_tests::shared::SharedBed;

use crate::common::{self, BED, SOON, Stage, on_stage};

static SHARED_ETCD: SharedBed = SharedBed::slow(|| BedOptions {
    etcd: EtcdMode::Shared,
    ..common::options()
});

static SINGLE_NODE: SharedBed = SharedBed::slow(|| BedOptions {
    etcd: EtcdMode::Shared,
    control_planes: 1,
    workers: 0,
    agent_placement: AgentPlacement::Nodes,
    ..common::options()
});

async fn until_restored(stage: &Stage, status: ConditionStatus, reason: &str) {
    stage.until_cluster("Restored", status, reason).await;
}

async fn resume(stage: &Stage) {
    let ran = stage
        .kubectl(&["ichor", "resume", "tcl/demo", "--yes"])
        .await;
    assert_eq!(ran.code, 0, "{ran:?}");
    until_restored(stage, ConditionStatus::False, "Acknowledged").await;
}

/// The agent loses power too, so it never sees one control plane outlive another.
async fn power_failure(stage: &Stage) {
    stage.bed.agents().unwrap().kill(None).await.unwrap();
    for name in &stage.voters {
        stage.machine_of(name).power_cycle().await;
    }
    stage.bed.sim().until_settled(SOON).await.unwrap();
}

async fn start_agent(stage: &Stage) {
    let agents = stage.bed.agents().unwrap();
    agents.start_again(None).await.unwrap();
    agents.wait_ready(1, SOON).await.unwrap();
}

#[test]
fn a_canceled_removal_is_held_after_a_restore() {
    on_stage(&SHARED_ETCD, async |stage| {
        let snapshot = stage.bed.state().join("etcd.snapshot");
        let worker = stage.machine("worker-1").await;
        stage.stop_at("after-cordon", "worker-1").await;
        stage.bed.snapshot_etcd(&snapshot).await.unwrap();
        stage
            .annotate("worker-1", names::CANCEL_REMOVAL, Some("true"))
            .await;
        start_agent(stage).await;
        stage.managed_again(&worker).await;

        stage.bed.restore_etcd(&snapshot).await.unwrap();
        stage
            .wait("the removal to be held", async || {
                assert_eq!(stage.changing_calls(), [""; 0]);
                let machine = stage.machine("worker-1").await;
                let removal = machine.condition("Removal");
                let is_held = removal.is_some_and(|c| c.reason == "Restored");
                is_held.then_some(()).ok_or(format!("{removal:?}"))
            })
            .await;
        until_restored(stage, ConditionStatus::True, "RaftIndexDecreased").await;
        let removal = HeldWork {
            kind: HeldWorkKind::Removal,
            name: "worker-1".into(),
        };
        assert_eq!(
            stage.cluster().await.restore_detection().unwrap().held,
            [removal]
        );
        for why in [&["ichor", "why"][..], &["ichor", "why", "worker-1"]] {
            let ran = stage.kubectl(why).await;
            assert!(
                ran.stdout.contains("kubectl ichor resume tcl/demo"),
                "{ran:?}"
            );
        }
        let unconfirmed = stage.kubectl(&["ichor", "resume", "tcl/demo"]).await;
        assert_eq!(unconfirmed.code, 2, "{unconfirmed:?}");
        assert!(
            unconfirmed.stderr.contains("--cancel worker-1"),
            "{unconfirmed:?}"
        );

        let ran = stage
            .kubectl(&["ichor", "remove", "--cancel", "worker-1"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        stage.managed_again(&worker).await;
        resume(stage).await;
        assert_eq!(stage.changing_calls(), [""; 0]);
    });
}

#[test]
#[ignore = "make proof: the same hold on a single node"]
fn a_restore_of_the_agents_only_node_holds_a_reboot() {
    SINGLE_NODE.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        let snapshot = bed.state().join("etcd.snapshot");
        stage.observed_after(jiff::Timestamp::now()).await;
        bed.snapshot_etcd(&snapshot).await.unwrap();
        bed.restore_etcd(&snapshot).await.unwrap();
        until_restored(stage, ConditionStatus::True, "RaftIndexDecreased").await;
        let ran = stage
            .kubectl(&["ichor", "reboot", "cp-1", "--override"])
            .await;
        assert_eq!(ran.code, 4, "{ran:?}");
        assert_eq!(stage.changing_calls(), [""; 0]);
        resume(stage).await;
        let ran = stage
            .kubectl(&["ichor", "reboot", "cp-1", "--override", "-w"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        stage.observed_after(jiff::Timestamp::now()).await;
        assert_eq!(stage.cluster().await.restore_hold(), None);
    });
}

#[test]
fn a_power_failure_holds_only_work_that_was_pending() {
    on_stage(&BED, async |stage| {
        power_failure(stage).await;
        start_agent(stage).await;
        stage.observed_after(jiff::Timestamp::now()).await;
        assert_eq!(stage.cluster().await.restore_hold(), None);

        // The removal starts without an acknowledgement, and is pending at the second failure.
        stage.stop_at("after-cordon", "worker-1").await;
        power_failure(stage).await;
        start_agent(stage).await;
        until_restored(stage, ConditionStatus::True, "AllControlPlanesRebooted").await;
        stage.stands("worker-1", "Restored").await;
        assert_eq!(stage.changing_calls(), [""; 0]);

        resume(stage).await;
        stage.gone("worker-1").await;
        stage.until_stage("worker-1", TalosStage::Maintenance).await;
    });
}

#[test]
#[ignore = "make proof: changes a CRD"]
fn a_crd_that_drops_the_record_blocks_removals() {
    on_stage(&BED, async |stage| {
        let rename = async |from: &str, to: &str| {
            let status = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties";
            let patch =
                format!(r#"[{{"op":"move","from":"{status}/{from}","path":"{status}/{to}"}}]"#);
            let ran = stage
                .kubectl(&[
                    "patch",
                    "crd/talosclusters.ichor.maesh.dev",
                    "--type=json",
                    "-p",
                    &patch,
                ])
                .await;
            assert_eq!(ran.code, 0, "{ran:?}");
        };
        rename("restoreDetection", "other").await;
        let is_dropped = async || match stage.cluster().await.restore_detection() {
            None => Ok(()),
            record => Err(format!("{record:?}")),
        };
        stage.wait("the record to be dropped", is_dropped).await;
        stage.stays("no record", is_dropped).await;
        stage.delete("worker-1").await;
        stage.stands("worker-1", "OutcomeUnknown").await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        rename("other", "restoreDetection").await;
        stage.gone("worker-1").await;
    });
}
