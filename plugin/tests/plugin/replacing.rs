//! Tests what `replace` checks before it removes a machine.

use serde_json::json;

use crate::support::Cluster;

#[test]
fn a_dead_control_plane_stays_if_its_replacement_is_absent_or_rejected() {
    let absent = json!({"status": {"maintenance": null}});
    for (patch, code) in [(absent, 4), (json!({"spec": {"rejected": true}}), 3)] {
        let cluster = Cluster::start();
        cluster.power_off_cp_3();
        cluster.patch("talosmachines/cp-new", patch);
        cluster.exits(code, "replace cp-3 --with cp-new --yes");
        assert!(cluster.writes().is_empty());
    }
}

#[test]
fn the_plan_of_a_replacement_counts_the_new_machine_and_writes_nothing() {
    let cluster = Cluster::start();
    cluster.remove("talosmachines/w-2");
    let steps =
        |code, words: &str| cluster.json(code, &format!("plan replace {words}"))["steps"].clone();
    assert_eq!(steps(0, "cp-3 --with cp-new"), json!(["Join", "Remove"]));
    assert_eq!(steps(4, "cp-3"), json!(["Remove", "Join"]));
    assert_eq!(steps(0, "w-new"), json!(["Join"]));
    steps(3, "cp-3 --with w-new");
    steps(3, "cp-3 --with cp-2");
    cluster.exits(3, "replace cp-1 --with cp-2 --yes");
    insta::assert_snapshot!(cluster.exits(0, "plan replace w-1 --with w-new").out);
    cluster.power_off_cp_3();
    assert_eq!(steps(0, "cp-3 --with cp-new"), json!(["Remove", "Join"]));
    steps(4, "cp-2 --with cp-new");
    cluster.patch_status("talosmachines/cp-new", json!({"maintenance": null}));
    steps(4, "cp-3 --with cp-new");
    assert!(cluster.writes().is_empty());
}

#[test]
fn the_verb_approve_is_checked_before_the_replacement_has_booted() {
    let cluster = Cluster::start();
    cluster.patch_spec(
        "tcl/demo",
        json!({"talos": {"configSecretRef": {"name": "join"}}}),
    );
    cluster.patch_status("talosmachines/cp-new", json!({"maintenance": null}));
    cluster.deny("approve");
    let ran = cluster.exits(3, "replace cp-3 --with cp-new --yes");
    assert!(ran.err.contains("cannot approve"), "{ran:?}");
    assert!(cluster.writes().is_empty());
}
