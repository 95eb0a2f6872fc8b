//! Tests a removal on Talos 1.13, which has no boot ID resource.

use ichor_talos::Stage as At;
use ichor_tests::bed::BedOptions;
use ichor_tests::shared::SharedBed;

use crate::common;
use crate::common::on_stage;

static BED: SharedBed = SharedBed::new(|| BedOptions {
    talos: "1.13".to_owned(),
    ..common::options()
});

#[test]
#[ignore = "make proof: additional scenario"]
fn removal_works_on_talos_1_13() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        for target in [name, "worker-1"] {
            let version = stage.machine(target).await.status.unwrap().talos_version;
            assert!(
                version.as_deref().unwrap().starts_with("v1.13"),
                "{version:?}"
            );
            stage.delete(target).await;
            stage.gone(target).await;
            assert_eq!(stage.machine_of(target).now().stage, At::Maintenance);
        }
        let mut calls = stage.changing_calls();
        calls.retain(|call| !call.starts_with("EtcdForfeit"));
        assert_eq!(
            calls,
            [
                format!("EtcdLeaveCluster of {name}"),
                format!("Reset of {name}"),
                "Reset of worker-1".to_owned()
            ]
        );
        stage
            .until_voters(&[&stage.voters[1], &stage.voters[2], &stage.spare])
            .await;
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn talos_1_13_machine_that_reboots_after_its_leave_leaves_again() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        stage.stop_at("after-leave-confirmed", name).await;
        stage.machine_of(name).power_cycle().await;
        stage.bed.agents().unwrap().start_again(None).await.unwrap();
        stage.gone(name).await;
        assert_eq!(stage.calls_of("Reset").len(), 1);
        stage
            .until_voters(&[&stage.voters[1], &stage.voters[2], &stage.spare])
            .await;
    });
}
