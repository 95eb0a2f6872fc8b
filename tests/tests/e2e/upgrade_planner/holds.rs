//! What an automatic upgrade waits for, and what holds it.

use ichor_api::TalosOperation;
use ichor_tests::backups::Backups;
use ichor_tests::bed::BedOptions;
use ichor_tests::bed::objects::{CLUSTER, NAMESPACE};
use ichor_tests::s3::Fault;
use ichor_tests::shared::SharedBed;
use ichor_tests::sim::installer::ImageFault;
use jiff::{SignedDuration, Timestamp};
use kube::api::{Api, PostParams};
use serde_json::{Value, json};

use super::{created, installations, kubectl, until};
use crate::common::{self, Stage, patches};

const MACHINES: [&str; 3] = ["cp-1", "worker-1", "worker-2"];

static GATES: SharedBed = SharedBed::slow(options);
static HOLDS: SharedBed = SharedBed::slow(options);

fn options() -> BedOptions {
    let mut options = BedOptions {
        control_planes: 1,
        talos: "1.13".to_owned(),
        ..common::options()
    };
    options.agent_args.extend(super::PATIENT.map(str::to_owned));
    options
}

async fn set(stage: &Stage, spec: Value) {
    stage.patch_cluster(json!({"spec": spec})).await;
}

/// Waits for `reason`, and checks that the machines keep these numbers of installations.
async fn stops(stage: &Stage, reason: &str, expected: [usize; 3]) -> String {
    let operation = until(stage, reason).await;
    stage
        .stays("nothing else is installed", async || {
            let found = installations(stage, MACHINES);
            (found == expected)
                .then_some(())
                .ok_or(format!("{found:?}"))
        })
        .await;
    operation
}

#[test]
#[ignore = "make proof: needs its own cluster"]
fn blockers_the_window_staged_changes_and_the_backup_all_come_before_the_first_installation() {
    GATES.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        for (talos, kubernetes, reason) in [
            ("v1.13.8", None, "Downgrade"),
            ("v1.13.9", Some("v1.37.0"), "UnsupportedPair"),
            ("v1.99.0", None, "UnknownVersion"),
            ("v1.14.1", None, "BackupRequired"),
        ] {
            set(stage, json!({"talos": {"version": talos}, "kubernetes": {"version": kubernetes}})).await;
            until(stage, reason).await;
        }
        kubectl(stage, 4, "ichor why").await;
        assert_eq!((created(stage), stage.changing_calls()), (vec![], vec![]));

        // A blocked upgrade does not prevent staging.
        let text = "apiVersion: v1alpha1\nkind: EnvironmentConfig\nvariables: {no_proxy: example.com}\n";
        patches::apply(stage, &patches::from_secret(stage, "proxy", text).await).await;
        patches::until(stage, "proxy", "RebootPending").await;
        let schedule = (Timestamp::now() + SignedDuration::from_hours(12)).strftime("0 %-H * * *").to_string();
        let closed = json!({"rollout": {"allowDowntime": true, "windows": [{"schedule": schedule, "duration": "1h"}]}});
        let open = json!({"rollout": {"windows": null}});
        set(stage, closed.clone()).await;
        let backups = Backups::enable(bed).await.unwrap();
        backups.s3.set_fault(Some(Fault::Unreachable));
        stops(stage, "UpgradeWaiting", [0; 3]).await;
        assert_eq!(created(stage), ["upgrade-reboot"]);

        set(stage, open.clone()).await;
        stage.wait("a backup to be requested", async || {
            let created = created(stage);
            (created.len() > 2).then_some(()).ok_or(format!("{created:?}"))
        }).await;
        stops(stage, "UpgradeStalled", [0; 3]).await;
        assert!(kubectl(stage, 4, "ichor why").await.contains("BackupUnavailable"));
        assert_eq!(created(stage)[..3], ["upgrade-reboot", "talos-v1.14.1", "upgrade-backup"]);
        assert_eq!(stage.calls_of("Reboot").len(), 1);

        set(stage, closed).await;
        until(stage, "UpgradeWaiting").await;
        let before = created(stage);
        backups.s3.set_fault(None);
        stops(stage, "UpgradeWaiting", [0; 3]).await;
        assert_eq!(created(stage), before, "no backup is requested outside the window");
        set(stage, open).await;
        stops(stage, "VersionsMatch", [1; 3]).await;
    });
}

#[test]
#[ignore = "make proof: needs its own cluster"]
fn a_cancellation_a_skip_and_a_rollback_each_hold_until_they_are_resumed() {
    HOLDS.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        // Correcting a mistyped version is enough.
        bed.sim().registry().set_fault(":v1.13.100", Some(ImageFault::Missing));
        set(stage, json!({"talos": {"version": "v1.13.100"}, "rollout": {"allowDowntime": true}})).await;
        stops(stage, "UpgradeStalled", [0; 3]).await;
        kubectl(stage, 4, "ichor why").await;
        kubectl(stage, 0, "ichor pause tcl/demo").await;
        kubectl(stage, 0, "ichor upgrade --talos v1.13.10").await;
        let operation = stage.wait("the corrected operation", async || {
            let name = until(stage, "UpgradeWaiting").await;
            name.starts_with("talos-v1.13.10-").then(|| name.clone()).ok_or(name)
        }).await;

        kubectl(stage, 0, &format!("delete top {operation}")).await;
        set(stage, json!({"rollout": {"paused": false}, "workers": {"maxUnavailable": 0}})).await;
        stops(stage, "UpgradeCanceled", [0; 3]).await;
        kubectl(stage, 0, "ichor resume tcl/demo").await;

        let operation = stops(stage, "UpgradeStalled", [1, 0, 0]).await;
        kubectl(stage, 0, &format!("ichor resume {operation} --skip worker-2")).await;
        set(stage, json!({"workers": null, "kubernetes": {"version": "v1.36.4"}})).await;
        stops(stage, "MachineSkipped", [1, 1, 0]).await;
        assert!(created(stage).iter().all(|name| name.starts_with("talos-")));
        set(stage, json!({"kubernetes": null})).await;
        kubectl(stage, 0, "ichor resume tcl/demo").await;
        kubectl(stage, 0, "ichor upgrade -w").await;

        let rollback = json!({"metadata": {"name": "back"}, "spec": {"clusterRef": {"name": CLUSTER}, "rollback": {"target": {"machines": ["worker-1"]}}}});
        let api: Api<TalosOperation> = Api::namespaced(stage.admin.clone(), NAMESPACE);
        api.create(&PostParams::default(), &serde_json::from_value(rollback).unwrap()).await.unwrap();
        stops(stage, "RolledBack", [1, 2, 1]).await;
        kubectl(stage, 4, "ichor why").await;

        // A new schematic is a new target.
        let schematic = "b".repeat(64);
        let entry = json!({"target": {"role": "worker"}, "repository": format!("factory.example/metal-installer/{schematic}")});
        set(stage, json!({"upgrades": {"installers": [entry]}})).await;
        stops(stage, "VersionsMatch", [1, 3, 2]).await;
        assert_eq!(stage.machine_of("worker-2").system().schematic, Some(schematic));
        kubectl(stage, 0, "ichor history").await;
    });
}
