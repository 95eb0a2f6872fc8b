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
fn nothing_changes_while_the_crd_drops_the_format_version() {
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
        rename("formatVersion", "other").await;
        let is_dropped = async || match env.cluster().await.format_version() {
            0 => Ok(()),
            version => Err(version.to_string()),
        };
        env.wait("the marker to be dropped", is_dropped).await;
        let is_reported = async || {
            let events = env.kubectl(&["get", "events"]).await.stdout;
            let found = events.contains("the installed CRDs are older than the agent");
            found.then_some(()).ok_or(events)
        };
        env.wait("the Event", is_reported).await;
        env.delete("worker-1").await;
        let is_unchanged = async || match env.changing_calls() {
            calls if calls.is_empty() => Ok(()),
            calls => Err(calls.join(", ")),
        };
        env.stays("no call", is_unchanged).await;
        rename("other", "formatVersion").await;
        env.gone("worker-1").await;
    });
}
