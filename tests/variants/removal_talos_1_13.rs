//! Tests a removal on Talos 1.13, which has no boot ID resource.

use ichor_bed::bed::BedOptions;
use ichor_bed::shared::SharedBed;
use ichor_test_env::on_stage;

static BED: SharedBed = SharedBed::new(|| BedOptions {
    talos: "1.13".to_owned(),
    ..ichor_test_env::options()
});

#[test]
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
