//! Tests that the revert of a boot-time change survives crashes of the agent.

use ichor_bed::bed::BedOptions;
use ichor_bed::shared::SharedBed;
use ichor_test_env::boot_time::{having, receivers, stage_argument, until_reverted};
use ichor_test_env::patches::{delete, until_unpatched};
use ichor_test_env::{SOON, on_stage};

static BED: SharedBed = SharedBed::slow(options);

fn options() -> BedOptions {
    let mut options = ichor_test_env::options();
    // As in production, a reboot still holds the lock when its boot is found to have failed.
    options.agent_args.push("--return-wait=120s".to_owned());
    options
}

#[test]
fn after_a_power_cycle_the_revert_survives_crashes_and_reboots_once() {
    on_stage(&BED, async |stage| {
        stage_argument(stage, "heartbeat-interval: 4000").await;
        let (canary, agents) = (having(stage, "heartbeat")[0], stage.bed.agents().unwrap());
        let pod = agents
            .failpoint("configure-after-call", None)
            .await
            .unwrap();
        stage.machine_of(canary).power_cycle().await;
        stage.until_stopped("configure-after-call").await;
        agents
            .failpoint("reboot-after-call", Some(&pod))
            .await
            .unwrap();
        stage.until_stopped("reboot-after-call").await;
        agents.start_new_pods(None, SOON).await.unwrap();
        until_reverted(stage, canary).await;
        assert_eq!(receivers(stage, "Reboot"), [canary]);
        assert_eq!(receivers(stage, "ApplyConfiguration"), [canary; 2]);
        delete(stage, "etcd").await;
        until_unpatched(stage).await;
    });
}
