//! Tests a removal on Talos 1.13, which has no boot ID resource.

use ichor_bed::bed::BedOptions;
use ichor_bed::shared::SharedBed;
use ichor_test_env::with_env;

static BED: SharedBed = SharedBed::new(|| BedOptions {
    talos: "1.13".to_owned(),
    ..ichor_test_env::options()
});

#[test]
fn talos_1_13_machine_that_reboots_after_its_leave_leaves_again() {
    with_env(&BED, async |env| {
        env.join_spare().await;
        let name = env.voters[0].as_str();
        env.stop_at("after-leave-confirmed", name).await;
        env.machine_of(name).power_cycle().await;
        env.bed.agents().unwrap().start_again(None).await.unwrap();
        env.gone(name).await;
        assert_eq!(env.calls_of("Reset").len(), 1);
        env.until_voters(&[&env.voters[1], &env.voters[2], &env.spare])
            .await;
    });
}
