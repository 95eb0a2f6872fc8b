//! What an automatic upgrade waits for.

use ichor_tests::backups::Backups;
use ichor_tests::bed::BedOptions;
use ichor_tests::s3::Fault;
use ichor_tests::shared::SharedBed;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::{created, installations, kubectl, until};
use crate::common::{self, Stage, patches};

const MACHINES: [&str; 3] = ["cp-1", "worker-1", "worker-2"];

static GATES: SharedBed = SharedBed::slow(options);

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
async fn stops(stage: &Stage, reason: &str, expected: [usize; 3]) {
    until(stage, reason).await;
    stage
        .stays("nothing else is installed", async || {
            let found = installations(stage, MACHINES);
            (found == expected)
                .then_some(())
                .ok_or(format!("{found:?}"))
        })
        .await;
}

#[test]
#[ignore = "make proof: needs S3"]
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
