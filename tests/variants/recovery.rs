//! `ichor-agent restore` against simulated Talos machines and real etcd.
//!
//! Needs etcd: kube-apiserver must serve the restored data.

mod bump;
mod discarded_cluster;
mod faults;
mod old_members;
mod refusals;
mod sources;

use std::time::Duration;

use ichor_api::ConditionStatus;
use ichor_bed::bed::{BedOptions, EtcdMode};
use ichor_bed::shared::SharedBed;
use ichor_test_env::TestEnv;
use ichor_test_env::recovery::fixture::{destroy, until_service, workstation};
use ichor_test_env::recovery::{assert_restored, back_up};

fn options() -> BedOptions {
    BedOptions {
        etcd: EtcdMode::Shared,
        ..ichor_test_env::options()
    }
}

#[test]
fn kubernetes_recovers_from_the_last_of_three_control_planes() {
    static BED: SharedBed = SharedBed::own(options);
    BED.run(async |bed| {
        let env = &TestEnv::unrestored(bed).await;
        let (_backups, version) = back_up(env).await;
        destroy(bed.sim(), &["cp-1", "cp-3"]).await;
        workstation(bed.sim())
            .await
            .succeeds("--offline cp-1,cp-3 --yes")
            .await;
        assert_restored(env, true, &version).await;
        assert_eq!(env.changing_calls(), ["Reset of cp-2", "Bootstrap of cp-2"]);

        // The rest of the guide: release the hold, and replace a destroyed machine.
        let run = async |command: &str| {
            let ran = env.kubectl(&command.split(' ').collect::<Vec<_>>()).await;
            assert_eq!(ran.code, 0, "{command}: {ran:?}");
        };
        let worker = env.machine("worker-1").await;
        run("ichor cancel worker-1").await;
        env.managed_again(&worker).await;
        run("ichor resume tcl/demo --yes").await;
        env.until_cluster("Restored", ConditionStatus::False, "Acknowledged")
            .await;
        run("ichor replace cp-1 --with cp-4 --yes").await;
        env.until_voters(&["cp-2", "cp-4"]).await;

        // Against the guide, a machine with the old database returns. Its etcd never responds.
        env.machine_of("cp-3").power_on().await;
        until_service(bed.sim(), "cp-3", "Running").await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        let earlier = env.calls_of("EtcdMemberList").len();
        env.wait("a member list", async || {
            let later = env.calls_of("EtcdMemberList").split_off(earlier);
            let etcd = env.cluster().await.status.unwrap().etcd.unwrap();
            (later.len() > 6 && etcd.healthy == 2)
                .then_some(())
                .ok_or(format!("{etcd:?}"))
        })
        .await;
    });
}
