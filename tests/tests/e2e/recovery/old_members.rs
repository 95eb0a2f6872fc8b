//! The control planes that were offline during a restore return with their old data.

use ichor_api::ConditionStatus::{False, True};
use ichor_api::conditions::{HEALTHY, READY, RESTORED};
use ichor_talos::proto::machine::ShutdownRequest;
use ichor_talos::{TalosClient, TalosConfig};
use ichor_tests::backups::Backups;
use ichor_tests::shared::SharedBed;
use ichor_tests::sim::EtcdClient;
use jiff::Timestamp;
use serde_json::json;

use super::fixture::{destroy, workstation};
use crate::common::{self, Stage, reset_by_hand};

const OLD: [&str; 2] = ["cp-2", "cp-3"];
const MULTIPLE: &str = "MultipleEtcdClusters";

/// Restores etcd on cp-1, and waits for the hold.
async fn restore(stage: &Stage) -> Backups {
    let (sim, etcd) = (stage.bed.sim(), EtcdClient::default());
    let backups = Backups::enable(stage.bed).await.unwrap();
    // The old cluster has a longer history than the restored one, as in production.
    let url = stage.machine_of("cp-1").client_url();
    for _ in 0..100 {
        etcd.kv(&url, "put", json!({"key": "YQ=="})).await.unwrap();
    }
    stage.observed_after(Timestamp::now()).await;
    destroy(sim, &OLD).await;
    let flags = "--offline cp-2,cp-3 --yes";
    workstation(sim).await.succeeds(flags).await;
    stage
        .until_cluster(RESTORED, True, "RaftIndexDecreased")
        .await;
    stage.observed_after(Timestamp::now()).await;
    backups
}

async fn run(stage: &Stage, command: &str) {
    let words: Vec<_> = command.split(' ').skip(1).chain(["--yes"]).collect();
    let ran = stage.kubectl(&words).await;
    assert_eq!(ran.code, 0, "{command}: {ran:?}");
}

async fn resume(stage: &Stage) {
    run(stage, "kubectl ichor resume tcl/demo").await;
    stage.until_cluster(RESTORED, False, "Acknowledged").await;
}

/// Waits until the old members have a leader, and Talos reports their etcd as healthy.
async fn power_returns(stage: &Stage) {
    for name in OLD {
        stage.machine_of(name).power_on().await;
    }
    let config = stage.bed.sim().talosconfig().unwrap();
    let config = TalosConfig::parse(&config, Timestamp::now()).unwrap();
    for name in OLD {
        let address = stage.machine_of(name).address().to_string();
        let is_healthy = async || {
            let client = TalosClient::connect(&config, &address).unwrap();
            match client.service("etcd").await {
                Ok(Some(etcd)) if etcd.healthy == Some(true) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        };
        stage.wait("the old cluster", is_healthy).await;
    }
    stage.observed_after(Timestamp::now()).await;
}

/// The output of `why`, and its only command.
async fn advice(stage: &Stage, subject: &[&str]) -> (String, String) {
    let why = stage.kubectl(&[&["ichor", "why"], subject].concat()).await;
    println!("{}", why.stdout);
    let commands: Vec<_> = why.stdout.lines().filter(|l| l.starts_with("  ")).collect();
    assert_eq!((why.code, commands.len()), (4, 1), "{why:?}");
    (why.stdout.clone(), commands[0].trim().to_owned())
}

#[test]
fn the_discarded_cluster_is_never_backed_up_and_why_leads_back_to_three_voters() {
    static BED: SharedBed = SharedBed::new(common::options);
    BED.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        let backups = restore(stage).await;
        resume(stage).await;
        power_returns(stage).await;

        let backup = backups.take().await.unwrap();
        assert_eq!(backup.machine, "cp-1", "{backup:?}");
        assert!(backup.revision > 1_000_000_000, "{backup:?}");
        for name in OLD {
            stage
                .until_condition(name, READY, False, "StaleEtcdData")
                .await;
        }
        stage.until_cluster(HEALTHY, False, MULTIPLE).await;
        stage.until_condition("cp-1", READY, True, "Healthy").await;
        let (why, command) = advice(stage, &[]).await;
        assert!(why.contains("Power off cp-2 and cp-3"), "{why}");
        let words: Vec<_> = command.split(' ').collect();
        let ["talosctl", "-n", addresses, "shutdown", "--force"] = words[..] else {
            panic!("{command}");
        };
        for node in bed.sim().nodes() {
            if addresses
                .split(',')
                .any(|a| a == node.address().to_string())
            {
                let mut talosctl = common::talosctl(bed, &node.name).await;
                let request = ShutdownRequest { force: true };
                talosctl.shutdown(request).await.unwrap();
            }
        }
        for name in OLD {
            stage
                .until_condition(name, READY, False, "NodeUnreachable")
                .await;
        }
        // The raft index of the old cluster was not recorded, so this is not another restore.
        stage.observed_after(Timestamp::now()).await;
        stage.until_cluster(HEALTHY, True, "AllHealthy").await;
        assert_eq!(stage.cluster().await.restore_hold(), None);

        // One old member has no quorum, but a reboot would not make it rejoin.
        stage.machine_of("cp-3").power_on().await;
        stage
            .until_condition("cp-3", READY, False, "StaleEtcdData")
            .await;
        run(stage, &advice(stage, &["cp-3"]).await.1).await;
        stage.until_voters(&["cp-1", "cp-3"]).await;

        // As the guide says, a wiped machine needs only to be approved again.
        stage.machine_of("cp-2").power_on().await;
        stage
            .until_condition("cp-2", READY, False, "StaleEtcdData")
            .await;
        reset_by_hand(bed, "cp-2").await;
        stage
            .until_condition("cp-2", READY, False, "Maintenance")
            .await;
        run(stage, &advice(stage, &["cp-2"]).await.1).await;
        stage.until_voters(&["cp-1", "cp-2", "cp-3"]).await;
    });
}

#[test]
#[ignore = "make proof: a variant of the return of old members"]
fn nothing_is_trusted_before_the_restore_is_acknowledged_or_while_only_old_members_run() {
    static BED: SharedBed = SharedBed::new(common::options);
    BED.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        let backups = restore(stage).await;
        power_returns(stage).await;
        let refusal = backups.take().await.unwrap_err().to_string();
        assert!(refusal.contains("no etcd member can supply"), "{refusal}");
        let message = stage.until_cluster(READY, False, MULTIPLE).await;
        assert!(message.contains("cannot tell which to keep"), "{message}");
        assert!(message.contains("on cp-1; one on cp-2, cp-3"), "{message}");
        let why = stage.kubectl(&["ichor", "why"]).await.stdout;
        assert!(why.contains("Choose the etcd cluster to keep"), "{why}");
        assert!(!why.contains("Wipe cp-1"), "{why}");

        resume(stage).await;
        stage.until_cluster(READY, True, "AllHealthy").await;
        assert_eq!(backups.take().await.unwrap().machine, "cp-1");

        stage.machine_of("cp-1").power_off().await;
        let refusal = backups.take().await.unwrap_err().to_string();
        assert!(refusal.contains("Power off cp-2, cp-3"), "{refusal}");
        stage.until_cluster(READY, False, MULTIPLE).await;
        let calls = stage.changing_calls();
        stage.delete("worker-1").await;
        let blocked = stage.until_machine("worker-1", "be blocked", |machine| {
            let removal = machine.condition("Removal").filter(|c| c.status == False);
            removal.map(|c| c.reason.clone()).ok_or_else(String::new)
        });
        assert_eq!(blocked.await, MULTIPLE);
        assert_eq!(stage.changing_calls(), calls);
    });
}
