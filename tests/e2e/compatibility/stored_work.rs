//! The current agent finishes a Talos upgrade of 2a6af6d.
//!
//! The fixture contains versions and hashes, so the test needs the initial state of its bed.

use ichor_test_env::TestEnv;
use ichor_test_env::compatibility::fixture::{load, upgrade};
use ichor_test_env::compatibility::stored_work::{WORKERS, crash_at};
use ichor_test_env::compatibility::{LOCK, create, object};
use ichor_test_env::rollout::{kubectl, rebooted, until_complete, until_reason};
use serde_json::json;

use crate::beds;

/// The operation is privileged, and has no admission record.
#[test]
#[ignore = "make proof: an earlier release"]
fn a_talos_upgrade_of_2a6af6d_finishes() {
    beds::SHARED_ETCD.run_first(async |bed| {
        let env = &TestEnv::unrestored(bed).await;
        let spec = json!({"upgrade": {"talos": "v1.14.2", "target": {"machines": WORKERS}}});
        let operation = [object("TalosOperation", "talos", spec)];
        crash_at(env, "install-after-call", create(env, &operation, &[])).await;
        let objects = [
            ("TalosOperation", "talos"),
            ("TalosMachine", "worker-1"),
            LOCK,
        ];
        load(env, "2a6af6d", "talos-upgrade", &objects).await;

        upgrade(env).await;
        until_reason(env, "talos", "IchorUpgraded").await;
        assert_eq!(rebooted(env), ["worker-1"]);
        kubectl(env, "ichor resume tcl/demo").await;
        assert_eq!(until_complete(env, "talos").await, [""; 0]);
        assert_eq!(rebooted(env), WORKERS);
        for name in WORKERS {
            let machine = env.machine_of(name);
            assert_eq!(machine.system().version, "v1.14.2");
            assert_eq!(machine.installations().len(), 1);
            env.until_cordoned(name, false).await;
        }
    });
}
