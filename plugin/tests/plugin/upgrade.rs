//! Tests the commands that preview, request and report upgrades.

use ichor_api::conditions::UpgradeReason;
use ichor_api::names;
use ichor_fake_kubernetes::objects::{condition, object};
use ichor_fake_kubernetes::resources::Resource;
use serde_json::{Value, json};

use crate::diagnosis::{installed, item};
use crate::support::cluster::DEMO;
use crate::support::{Cluster, ichor, ichor_asked};

const BOTH: &str = "--talos 1.14.1 --kubernetes v1.37.0";

fn cluster() -> Cluster {
    let cluster = Cluster::start();
    for name in ["cp-1", "cp-2", "cp-3", "w-1", "w-2"] {
        let schematic = (name == "w-2").then(|| "a".repeat(64));
        let status = json!({"talosVersion": "v1.13.9", "kubernetesVersion": "v1.36.3", "platform": "metal", "installer": {"bootID": "1", "schematic": schematic}});
        cluster.patch_status(&format!("talosmachines/{name}"), status);
    }
    cluster
}

fn report(cluster: &Cluster, reason: UpgradeReason, upgrade: &Value) {
    let mut condition = condition("UpToDate", "False", reason.as_str());
    condition["observedGeneration"] = json!(2);
    cluster.patch(
        DEMO,
        json!({
            "metadata": {"generation": 2}, "spec": {"talos": {"version": "v1.14.1"}},
            "status": {"agentVersion": "v0.3.0", "conditions": [condition], "upgrade": upgrade},
        }),
    );
}

#[test]
fn the_plan_shows_hops_images_blockers_and_the_point_of_no_return() {
    let cluster = cluster();
    insta::assert_snapshot!(cluster.exits(4, &format!("plan upgrade {BOTH}")).out);
    cluster.patch_spec(DEMO, json!({"upgrades": {"backup": "Skip"}}));
    let plan = cluster.json(0, &format!("plan upgrade {BOTH}"));
    assert_eq!(
        json!([
            plan["reboots"],
            plan["hops"][0]["to"],
            plan["hops"][1]["to"]
        ]),
        json!([5, "v1.14.1", "v1.37.0"])
    );
    cluster.keep_control_planes(1);
    cluster.patch_spec(DEMO, json!({"controlPlane": {"count": 1}}));
    assert!(
        cluster.json(4, &format!("plan upgrade {BOTH}"))["holds"]
            .to_string()
            .contains("spec.rollout.allowDowntime")
    );
    assert_eq!(cluster.writes(), [""; 0]);
}

#[test]
fn the_plan_warns_if_a_machine_would_ignore_its_schematics_kernel_arguments() {
    let cluster = cluster();
    let repository = format!("factory.talos.dev/metal-installer/{}", "b".repeat(64));
    let installers = json!([{"target": {"role": "worker"}, "repository": repository}]);
    cluster.patch_spec(DEMO, json!({"upgrades": {"installers": installers}}));
    let plan = || cluster.exits(0, "plan upgrade").out;
    assert!(!plan().contains("grubUseUKICmdline"));
    for name in ["cp-1", "w-1"] {
        let status = json!({"installer": {"ignoresSchematicKernelArgs": true}});
        cluster.patch_status(&format!("talosmachines/{name}"), status);
    }
    assert!(plan().contains("no effect on w-1. "), "{}", plan());
}

#[test]
fn an_invalid_blocked_or_declined_request_writes_nothing() {
    let cluster = cluster();
    for words in [
        "upgrade",
        "upgrade -w",
        "plan upgrade",
        "upgrade --talos 1.14",
        "upgrade --kubernetes latest",
    ] {
        cluster.exits(2, words);
    }
    let blocked = cluster.json(4, &format!("upgrade {BOTH}"));
    assert_eq!(blocked["reasons"], json!(["BackupRequired"]));
    assert_eq!(
        ichor_asked(&cluster, "upgrade --talos v1.13.10", Some("n")).code,
        1
    );
    assert_eq!(cluster.writes(), [""; 0]);
    cluster.exits(0, &format!("upgrade {BOTH} --queue"));
    let spec = &cluster.get(DEMO)["spec"];
    assert_eq!(
        [&spec["talos"]["version"], &spec["kubernetes"]["version"]],
        ["v1.14.1", "v1.37.0"]
    );
}

#[test]
fn why_and_the_watch_report_every_reason_that_needs_action() {
    let cluster = cluster();
    for reason in UpgradeReason::ALL.iter().filter(|r| {
        ichor_api::reason::Reason::from(**r).is_obstacle() && **r != UpgradeReason::Restored
    }) {
        report(&cluster, *reason, &json!({"talosVersion": "v1.13.9"}));
        let hold =
            json!({"since": "2026-01-01T00:00:00Z", "held": [{"kind": "Upgrade", "name": "demo"}]});
        let hold = (*reason == UpgradeReason::IchorUpgraded).then_some(hold);
        cluster.patch_status(DEMO, json!({"migrationHold": hold}));
        let item = &cluster.json(4, "why")["items"][0];
        assert_eq!(item["reason"], reason.as_str());
        assert!(item["advice"]["command"].is_string(), "{item}");
        cluster.exits(4, "upgrade -w");
    }
    cluster.patch_status(DEMO, json!({"migrationHold": null}));
    report(&cluster, UpgradeReason::UpgradeCanceled, &json!({}));
    let status = ichor(&cluster, "status").out;
    let lines: Vec<_> = status.lines().collect();
    assert!(
        lines[1].contains("Talos v1.13.9") && lines[2].contains("Talos v1.13.9 to v1.14.1"),
        "{status}"
    );
    report(&cluster, UpgradeReason::VersionsMatch, &json!({}));
    cluster.exits(0, "why");
    cluster.exits(0, "upgrade -w");
}

#[test]
fn a_canceled_upgrade_is_listed_once_and_can_be_resumed() {
    let (cluster, at) = (cluster(), "2026-01-01T00:00:00Z");
    report(
        &cluster,
        UpgradeReason::UpgradeCanceled,
        &json!({
            "hold": {"reason": "UpgradeCanceled", "message": "", "targets": [], "token": "t1"},
            "history": [{"operation": "o", "uid": "1", "component": "Talos", "to": "v1.14.1", "requestedAt": at, "finishedAt": at, "outcome": "Canceled"}],
        }),
    );
    cluster.patch_status(DEMO, json!({"canceledRollouts": [{"operation": "o", "uid": "1", "canceledAt": at, "done": ["cp-1"]}]}));
    cluster.remove("tcp/p1");
    let history = cluster.json(0, "history");
    assert_eq!(
        json!([
            history[0]["type"],
            history[0]["to"],
            history[0]["done"],
            history[1]
        ]),
        json!(["Upgrade", "Talos v1.14.1", ["cp-1"], null])
    );
    cluster.exits(0, "resume tcl/demo");
    assert_eq!(
        cluster.get(DEMO)["metadata"]["annotations"][names::RESUME_UPGRADE],
        "t1"
    );
}

#[test]
fn a_failed_backup_attempt_of_an_upgrade_needs_no_cleanup() {
    let cluster = cluster();
    cluster.roll(json!({"phase": "Failed"}));
    cluster.patch(
        "talosoperations/rolling",
        json!({
            "metadata": {"annotations": {names::AUTOMATIC: "backup-first-1"}},
            "spec": {"reboot": null, "etcdSnapshot": {"machineRef": {"name": "cp-1"}}},
        }),
    );
    assert_eq!(cluster.json(0, "why")["items"], json!([]));
}

#[test]
fn doctor_warns_only_if_tuppr_has_an_upgrade_object() {
    let upgrades = Resource {
        plural: "talosupgrades",
        kind: "TalosUpgrade",
        api_version: "tuppr.home-operations.com/v1alpha1",
        is_namespaced: false,
    };
    let cluster = installed();
    cluster.api.serve(upgrades);
    assert!(!cluster.exits(0, "doctor --timeout=0").out.contains("tuppr"));
    cluster.api.put(object(upgrades, "cluster", json!({})));
    let checks = cluster.json(4, "doctor --timeout=0");
    assert_eq!(item(&checks, "check", "tuppr")["state"], "Wrong");
}

#[test]
fn the_plan_lists_the_disruption_budgets_once_for_all_machines() {
    let cluster = cluster();
    cluster.patch_spec(DEMO, json!({"upgrades": {"backup": "Skip"}}));
    assert_eq!(
        cluster.json(0, &format!("plan upgrade {BOTH}"))["reboots"],
        5
    );
    assert_eq!(cluster.sent("/poddisruptionbudgets").len(), 1);
}

#[test]
fn the_plan_warns_of_kubelets_that_reset_the_readiness_of_their_pods() {
    for (from, to, is_reset) in [("v1.33.4", "v1.34.3", true), ("v1.34.3", "v1.35.0", false)] {
        let cluster = cluster();
        cluster.patch_spec(DEMO, json!({"upgrades": {"backup": "Skip"}}));
        for name in ["cp-1", "cp-2", "cp-3", "w-1", "w-2"] {
            let status = json!({"kubernetesVersion": from});
            cluster.patch_status(&format!("talosmachines/{name}"), status);
        }
        let plan = cluster.exits(0, &format!("plan upgrade --kubernetes {to}"));
        let warns = plan.out.contains("reports its pods as not Ready");
        assert_eq!(warns, is_reset, "{plan:?}");
    }
}

#[test]
fn the_dry_run_reads_large_pages_and_does_not_read_its_cluster_twice() {
    let cluster = cluster();
    cluster.patch_spec(DEMO, json!({"upgrades": {"backup": "Skip"}}));
    cluster.exits(0, &format!("plan upgrade {BOTH}"));
    let reads = || cluster.sent("^GET .*/talosclusters/demo").len();
    let of_plan = reads();
    cluster.exits(0, &format!("upgrade {BOTH} --dry-run"));
    assert_eq!(reads(), 2 * of_plan + 1);
    for kind in ["nodes", "persistentvolumes", "pods"] {
        assert!(!cluster.sent(&format!("/{kind}.*limit=500")).is_empty());
    }
    assert!(cluster.sent(r"limit=100\b").is_empty());
}

#[test]
fn only_a_dry_run_reads_the_object_of_its_write_before_the_preview_ends() {
    let cluster = cluster();
    // Without a backup, the preview ends each of these commands.
    let [plan, dry_run, request] =
        ["plan upgrade", "upgrade --dry-run=server", "upgrade"].map(|command| {
            let reads = || cluster.sent("^GET .*/talosclusters/demo").len();
            let before = reads();
            cluster.exits(4, &format!("{command} {BOTH}"));
            reads() - before
        });
    assert_eq!([dry_run, request], [plan + 1, plan]);
    assert_eq!(cluster.writes(), [""; 0]);
}
