//! Tests that the revert of a boot-time change survives crashes of the agent.

use ichor_bed::bed::BedOptions;
use ichor_bed::shared::SharedBed;
use ichor_test_env::boot_time::{having, receivers, stage_argument, until_reverted};
use ichor_test_env::patches::{delete, until_unpatched};
use ichor_test_env::{SOON, with_env};

static BED: SharedBed = SharedBed::slow(options);

fn options() -> BedOptions {
    let mut options = ichor_test_env::options();
    // As in production, a reboot still holds the lock when its boot is found to have failed.
    options.agent_args.push("--return-wait=120s".to_owned());
    options
}

#[test]
fn after_a_power_cycle_the_revert_survives_crashes_and_reboots_once() {
    with_env(&BED, async |env| {
        stage_argument(env, "heartbeat-interval: 4000").await;
        let (canary, agents) = (having(env, "heartbeat")[0], env.bed.agents().unwrap());
        let pod = agents
            .failpoint("configure-after-call", None)
            .await
            .unwrap();
        env.machine_of(canary).power_cycle().await;
        env.until_stopped("configure-after-call").await;
        agents
            .failpoint("reboot-after-call", Some(&pod))
            .await
            .unwrap();
        env.until_stopped("reboot-after-call").await;
        agents.start_new_pods(None, SOON).await.unwrap();
        until_reverted(env, canary).await;
        assert_eq!(receivers(env, "Reboot"), [canary]);
        assert_eq!(receivers(env, "ApplyConfiguration"), [canary; 2]);
        delete(env, "etcd").await;
        until_unpatched(env).await;
    });
}
