//! Tests reboots and shutdowns.

use ichor_api::operation::OperationPhase;
use ichor_bed::shared::SharedBed;
use ichor_test_env::reboot::{create, operations, told, until};
use ichor_test_env::with_env;
use kube::api::DeleteParams;
use serde_json::json;

static BED: SharedBed = SharedBed::new(|| {
    let mut options = ichor_test_env::options();
    options.agent_args.push("--keep-operations=20s".to_owned());
    options.agent_args.push("--volume-wait=10m".to_owned());
    options
});

#[test]
fn reboot_that_returns_a_learner_pauses_the_rollout_until_resumed() {
    with_env(&BED, async |env| {
        let [first, second, _] = &env.voters;
        let node = env.machine_of(first);
        // Set this first, because a simulated reboot finishes immediately.
        node.hold_learner(true);
        // Otherwise the rollout can find the machine healthy before it has left etcd.
        node.hold_api_server(true);
        let target = json!({"reboot": {"target": {"machines": [first, second]}}});
        let name = create(env, target).await;
        let rebooted = async || match told(env, "Reboot").as_slice() {
            [] => Err("not told".to_owned()),
            _ => Ok(()),
        };
        env.wait("the reboot", rebooted).await;
        let leave = async || {
            // The reboot can cut off the response to a leave that took effect.
            let machine = env.machine(first).await;
            if machine
                .condition("Joined")
                .is_some_and(|c| c.reason == "MemberGone")
            {
                return Ok(());
            }
            let left = ichor_test_env::leave_by_hand(env.bed, first).await;
            left.map_err(|e| e.to_string())
        };
        // Retry while its Talos API restarts.
        env.wait("the machine to leave etcd", leave).await;
        node.hold_api_server(false);
        node.power_cycle().await;
        let message = until(env, &name, OperationPhase::Paused, "promoted").await;
        let resume = format!("kubectl ichor resume {name}");
        let why = env.kubectl(&["ichor", "why"]).await.stdout;
        assert!(why.contains(&resume), "{why}");
        assert_eq!(told(env, "Reboot"), [first.as_str()], "{message}");
        env.until_unlocked().await;
        node.hold_learner(false);
        let api = operations(env);
        api.delete(&name, &DeleteParams::default()).await.unwrap();
    });
}
