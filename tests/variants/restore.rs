//! After an etcd restore, pending work needs fresh consent.
//!
//! Needs kube-apiserver: it restarts on a restored etcd, and prunes the fields that a CRD's schema lacks.

use ichor_api::ConditionStatus;
use ichor_bed::bed::{AgentPlacement, BedOptions, EtcdMode};
use ichor_bed::shared::SharedBed;
use ichor_test_env::restore::{resume, until_restored};
use ichor_test_env::{BED, TestEnv, with_env};

static SINGLE_NODE: SharedBed = SharedBed::slow(|| BedOptions {
    etcd: EtcdMode::Shared,
    control_planes: 1,
    workers: 0,
    agent_placement: AgentPlacement::Nodes,
    ..ichor_test_env::options()
});

#[test]
fn a_restore_of_the_agents_only_node_holds_a_reboot() {
    SINGLE_NODE.run(async |bed| {
        let env = &TestEnv::unrestored(bed).await;
        let snapshot = bed.state().join("etcd.snapshot");
        env.observed_after(jiff::Timestamp::now()).await;
        bed.snapshot_etcd(&snapshot).await.unwrap();
        bed.restore_etcd(&snapshot).await.unwrap();
        until_restored(env, ConditionStatus::True, "RaftIndexDecreased").await;
        let ran = env
            .kubectl(&["ichor", "reboot", "cp-1", "--override"])
            .await;
        assert_eq!(ran.code, 4, "{ran:?}");
        assert_eq!(env.changing_calls(), [""; 0]);
        resume(env).await;
        let ran = env
            .kubectl(&["ichor", "reboot", "cp-1", "--override", "-w"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        env.observed_after(jiff::Timestamp::now()).await;
        assert_eq!(env.cluster().await.restore_hold(), None);
    });
}

#[test]
fn a_crd_that_drops_the_record_blocks_removals() {
    with_env(&BED, async |env| {
        let rename = async |from: &str, to: &str| {
            let status = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties";
            let patch =
                format!(r#"[{{"op":"move","from":"{status}/{from}","path":"{status}/{to}"}}]"#);
            let ran = env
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
        let is_dropped = async || match env.cluster().await.restore_detection() {
            None => Ok(()),
            record => Err(format!("{record:?}")),
        };
        env.wait("the record to be dropped", is_dropped).await;
        env.stays("no record", is_dropped).await;
        env.delete("worker-1").await;
        env.stands("worker-1", "OutcomeUnknown").await;
        assert_eq!(env.changing_calls(), [""; 0]);
        rename("other", "restoreDetection").await;
        env.gone("worker-1").await;
    });
}
