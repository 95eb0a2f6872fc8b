//! Tests that a boot-time change reaches one machine first, and is reverted if it breaks the real etcd.

use ichor_api::TalosMachine;
use ichor_api::operation::OperationPhase;
use ichor_tests::bed::BedOptions;
use ichor_tests::shared::SharedBed;
use kube::api::PostParams;
use serde_json::json;

use crate::common::patches::{apply, delete, patch, patches, until, until_unpatched};
use crate::common::{self, SOON, Stage, denied, on_stage};

static BED: SharedBed = SharedBed::slow(options);

fn options() -> BedOptions {
    let mut options = common::options();
    // As in production, a reboot still holds the lock when its boot is found to have failed.
    options.agent_args.push("--return-wait=120s".to_owned());
    options
}

fn etcd(argument: &str) -> String {
    format!("cluster: {{etcd: {{extraArgs: {{{argument}}}}}}}")
}

async fn stage_argument(stage: &Stage, argument: &str) {
    stage
        .patch_cluster(json!({"spec": {"configuration": {"settle": "1s"}}}))
        .await;
    apply(stage, &patch("etcd", "controlplane", &etcd(argument))).await;
    until(stage, "etcd", "RebootPending").await;
}

/// The control planes that would boot with `text`.
fn having<'s>(stage: &'s Stage, text: &str) -> Vec<&'s str> {
    let voters = stage.voters.iter().map(String::as_str);
    voters
        .filter(|name| stage.machine_of(name).config().contains(text))
        .collect()
}

fn receivers(stage: &Stage, method: &str) -> Vec<String> {
    stage
        .calls_of(method)
        .into_iter()
        .map(|call| call.node)
        .collect()
}

async fn kubectl(stage: &Stage, line: &str) -> String {
    let args: Vec<_> = line.split(' ').collect();
    let Ok(ran) = tokio::time::timeout(SOON * 2, stage.kubectl(&args)).await else {
        panic!("kubectl {line} did not finish\n{}", stage.picture().await);
    };
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran.stdout
}

async fn until_reverted(stage: &Stage, name: &str) {
    let is_reverted = |machine: &TalosMachine| {
        let status = machine.status.as_ref().unwrap();
        let is_done =
            machine.boot_failure().is_some_and(|f| f.reverted) && status.configuration.is_empty();
        is_done.then_some(()).ok_or(format!("{status:?}"))
    };
    stage
        .until_machine(name, "be healthy after its revert", is_reverted)
        .await;
    stage.until_cordoned(name, false).await;
    stage.until_unlocked().await;
}

#[test]
fn a_value_that_breaks_etcd_reaches_one_control_plane_and_is_reverted() {
    on_stage(&BED, async |stage| {
        // Valid by itself, but etcd exits because its election timeout is shorter.
        stage_argument(stage, "heartbeat-interval: 5000").await;
        let staged = having(stage, "heartbeat");
        assert_eq!(staged.len(), 1, "{staged:?}");
        let canary = staged[0];
        let mut order = stage.voters.clone();
        order.sort_by_key(|name| name != canary);
        let created = kubectl(stage, &format!("ichor reboot {} -o name", order.join(" "))).await;
        let (_, operation) = created.trim().split_once('/').unwrap();

        until_reverted(stage, canary).await;
        let message = until(stage, "etcd", "Refused").await;
        assert!(
            message.contains(canary) && message.contains("heartbeat-interval"),
            "{message}"
        );
        let history = &stage.history.operations;
        history
            .until(stage, operation, "the rolling reboot to pause", |o| {
                (o.phase() == OperationPhase::Paused)
                    .then_some(())
                    .ok_or(format!("{:?}", o.status))
            })
            .await;
        kubectl(stage, &format!("delete talosoperation {operation}")).await;
        stage
            .stays("the value is not retried", async || {
                let staged = having(stage, "heartbeat");
                staged.is_empty().then_some(()).ok_or(format!("{staged:?}"))
            })
            .await;
        assert_eq!(receivers(stage, "ApplyConfiguration"), [canary; 2]);
        assert_eq!(receivers(stage, "Reboot"), [canary; 2]);
        let history = kubectl(stage, "ichor history").await;
        for (name, user) in [("revert-", "<automatic>"), (operation, "admin")] {
            let row = history.lines().find(|row| row.contains(name));
            assert!(row.is_some_and(|row| row.contains(user)), "{history}");
        }
        let why = stage.kubectl(&["ichor", "why", canary]).await;
        assert!(
            why.stdout
                .contains(&format!("kubectl ichor resume {canary}")),
            "{why:?}"
        );

        kubectl(stage, &format!("ichor resume {canary}")).await;
        until(stage, "etcd", "RebootPending").await;
        assert_eq!(having(stage, "heartbeat").len(), 1);
        // Canceling a staged change needs no reboot.
        delete(stage, "etcd").await;
        until_unpatched(stage).await;
        assert_eq!(
            (
                having(stage, "heartbeat").len(),
                receivers(stage, "Reboot").len()
            ),
            (0, 2)
        );
    });
}

#[test]
fn admission_rejects_values_that_etcd_cannot_parse() {
    on_stage(&BED, async |stage| {
        for (name, value) in [("quota-backend-bytes", "8Gi"), ("election-timeout", "2s")] {
            let invalid = patch(
                "invalid",
                "controlplane",
                &etcd(&format!("{name}: {value}")),
            );
            let dry_run = PostParams {
                dry_run: true,
                ..PostParams::default()
            };
            let refusal = denied(patches(stage).create(&dry_run, &invalid).await);
            assert!(refusal.contains(name), "{refusal}");
        }
    });
}

#[test]
#[ignore = "make proof: crash variant"]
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
