//! Tests the plans of an undo that need records which a simulated cluster never has.

use ichor_api::history::TalosHistoryStatus;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine};
use serde_json::{Value, json};

use super::{Facts, Refusal, SpecError, StayCause, Subject, Undo, inferred, plan};
use crate::rollback::predates_last_upgrade;
use crate::tests::{cluster, machine, merged};

const PLAIN: &str = "factory.test/metal-installer/RUNNING";
const EXTENDED: &str = "factory.test/metal-installer/OTHER";

/// A machine on which the operation `uid` replaced the image `old` with `new`.
fn upgraded(name: &str, uid: &str, old: &str, new: &str) -> TalosMachine {
    let (repository, version) = new.rsplit_once(':').unwrap();
    let installation = json!({"state": "Booted", "image": new, "previousImage": old, "operationUID": uid, "bootID": "b", "resolvedImage": "", "logCursor": ""});
    let installer = json!({"installedImage": new, "schematic": repository.rsplit('/').next(), "etcdStorageVersion": "3.6.0"});
    let ready = json!({"type": "Ready", "status": "True", "reason": "Healthy", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
    machine(
        name,
        &json!({"talosVersion": version, "installation": installation, "installer": installer, "conditions": [ready]}),
    )
}

fn image(repository: &str, version: &str) -> String {
    format!("{repository}:{version}")
}

fn history(from: &str, to: &str, fields: &Value) -> TalosHistoryStatus {
    let record = json!({"id": "up", "name": "up", "kind": "TalosOperation", "type": "TalosUpgrade", "from": from, "to": to, "done": 1, "total": 1, "result": "Complete", "startedAt": "2026-01-01T00:00:00Z"});
    merged(
        json!({}),
        &json!({"changes": [merged::<Value>(record, fields)]}),
    )
}

fn undo(
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    history: &TalosHistoryStatus,
) -> Result<Undo, Refusal> {
    plan(
        &Facts::new(cluster, machines, history),
        Subject::Change(&history.changes[0]),
    )
}

fn installers(repository: &str) -> Value {
    json!([{"target": {"role": "worker"}, "repository": repository}])
}

#[test]
fn earlier_installers_are_never_guessed() {
    let cluster = cluster(&json!({"upgrades": {"installers": installers(EXTENDED)}}));
    let machines = [upgraded(
        "w-1",
        "up",
        &image(PLAIN, "v1.14.1"),
        &image(EXTENDED, "v1.14.1"),
    )];
    let spec = |fields: Value| {
        let undo = undo(&cluster, &machines, &history("v1.14.1", "v1.14.1", &fields)).unwrap();
        assert_eq!(undo.talos.unwrap().machines.len(), 1);
        undo.spec.map(|edit| edit.installers)
    };
    assert_eq!(spec(json!({})), Err(SpecError::Unrecorded("w-1".into())));
    assert_eq!(
        spec(json!({"before": {"version": "v1.14.1"}})),
        Ok(Some(Vec::new()))
    );
    let other = json!({"before": {"installers": installers("registry.test/custom")}});
    assert_eq!(spec(other), Err(SpecError::Disagrees("w-1".into())));
}

#[test]
fn a_machine_that_ichor_did_not_upgrade_stays() {
    let by_hand = machine("w-2", &json!({"talosVersion": "v1.14.1"}));
    let machines = [
        upgraded(
            "w-1",
            "up",
            &image(PLAIN, "v1.14.0"),
            &image(PLAIN, "v1.14.1"),
        ),
        by_hand,
    ];
    let undo = undo(
        &cluster(&json!({})),
        &machines,
        &history("v1.14.0", "v1.14.1", &json!({})),
    )
    .unwrap();
    assert_eq!(undo.talos.unwrap().machines[0].name, "w-1");
    assert_eq!(
        (undo.staying[0].name.as_str(), undo.staying[0].cause),
        ("w-2", StayCause::NotByIchor)
    );
}

#[test]
fn an_upgrade_that_was_replaced_by_hand_is_refused() {
    let machines = [machine("cp-1", &json!({"talosVersion": "v1.14.3"}))];
    let cluster = cluster(&json!({"talos": {"version": "v1.14.3"}}));
    let refusal = undo(
        &cluster,
        &machines,
        &history("v1.14.1", "v1.14.2", &json!({})),
    )
    .unwrap_err();
    assert_eq!(
        refusal,
        Refusal::ReplacedOutside("cp-1".into(), "v1.14.3".parse().unwrap())
    );
}

#[test]
fn the_storage_version_comes_from_any_healthy_member() {
    let history = history("v1.13.9", "v1.14.1", &json!({}));
    let member = |name| {
        upgraded(
            name,
            "up",
            &image(PLAIN, "v1.13.9"),
            &image(PLAIN, "v1.14.1"),
        )
    };
    for storage in ["3.6.0", "3.7.0"] {
        let dead = json!({"status": {"conditions": [], "installer": {"etcdStorageVersion": null}}});
        let peer = json!({"status": {"installer": {"etcdStorageVersion": storage}}});
        let machines = [
            merged(json!(member("cp-1")), &dead),
            merged(json!(member("cp-2")), &peer),
        ];
        let refusal = undo(&cluster(&json!({})), &machines, &history).err();
        assert_eq!(
            matches!(refusal, Some(Refusal::EtcdStorage(..))),
            storage == "3.7.0"
        );
        assert_eq!(refusal.is_some(), storage == "3.7.0");
    }
}

#[test]
fn an_upgrade_without_a_record_is_inferred_from_the_machines() {
    let mut machines = [upgraded(
        "w-1",
        "up",
        &image(PLAIN, "v1.14.0"),
        &image(PLAIN, "v1.14.1"),
    )];
    machines[0].metadata.creation_timestamp =
        serde_json::from_str("\"2026-01-01T00:00:00Z\"").unwrap();
    let change = inferred(&[&machines[0]]).unwrap();
    let (cluster, history) = (cluster(&json!({})), TalosHistoryStatus::default());
    let undo = plan(
        &Facts::new(&cluster, &machines, &history),
        Subject::Change(&change),
    )
    .unwrap();
    assert_eq!(
        undo.spec.unwrap().versions,
        [(Component::Talos, "v1.14.0".parse().unwrap())]
    );
    assert_eq!(undo.talos.unwrap().machines.len(), 1);
}

#[test]
fn a_rollback_selects_only_the_machines_that_the_last_upgrade_reached() {
    let (old, new) = (image(PLAIN, "v1.14.1"), image(PLAIN, "v1.14.2"));
    let extended = image(EXTENDED, "v1.14.1");
    for (to, installed) in [
        ("1.14.2", &new),
        (new.as_str(), &new),
        ("v1.14.1", &extended),
    ] {
        let machines = [
            upgraded("w-1", "0", &image(PLAIN, "v1.14.0"), &old),
            upgraded("w-2", "1", &old, installed),
        ];
        let records = [
            ("0", "Talos", Some("v1.14.1")),
            ("1", "Talos", Some(to)),
            ("2", "Kubernetes", Some("v1.37.0")),
            ("3", "Talos", None),
        ];
        let records = records.map(|(uid, component, to)| json!({"operation": "o", "uid": uid, "component": component, "to": to, "requestedAt": "2026-01-01T00:00:00Z"}));
        let cluster = merged(
            json!(cluster(&json!({}))),
            &json!({"status": {"upgrade": {"history": records}}}),
        );
        let all = Vec::from_iter(&machines);
        assert_eq!(
            machines
                .each_ref()
                .map(|m| predates_last_upgrade(&cluster, m, &all)),
            [true, false],
            "{to}"
        );
    }
}
