//! Tests what `replace` checks and announces before it removes a machine, and how it continues
//! after an interruption.

use ichor_api::names;
use serde_json::json;

use crate::support::cluster::Cluster;
use crate::support::ichor_asked;

fn deletions(cluster: &Cluster) -> Vec<String> {
    let writes = cluster.writes();
    let names = writes
        .iter()
        .filter_map(|write| write.strip_prefix("DELETE talosmachines/"));
    names.map(str::to_owned).collect()
}

#[test]
fn nothing_is_removed_if_the_replacement_cannot_join() {
    for (words, checked) in [
        ("w-1", "w-1"),
        ("w-1 --queue", "w-1"),
        ("cp-3 --with cp-new", "cp-new"),
    ] {
        let cluster = Cluster::start();
        cluster.power_off_cp_3();
        cluster.world().join_fault = Some("no disk /dev/vda");
        let ran = cluster.exits(3, &format!("replace {words} --yes"));
        assert!(ran.err.contains("/dev/vda"), "{ran:?}");
        let key = format!("talosmachines/{checked}");
        assert_eq!(cluster.writes(), vec![format!("PATCH {key}"); 2]);
        assert!(cluster.get(&key)["metadata"]["annotations"][names::CHECK_REJOIN].is_null());
    }
}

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
fn replacing_a_dead_control_plane_explains_the_order() {
    let cluster = Cluster::start();
    cluster.power_off_cp_3();
    let declined = ichor_asked(&cluster.server, "replace cp-3 --with cp-new", Some("no"));
    assert!(deletions(&cluster).is_empty());
    insta::assert_snapshot!(declined.err);
    let ran = cluster.exits(0, "replace cp-3 --with cp-new --yes");
    assert!(ran.out.starts_with("Yes"), "{ran:?}");
    assert_eq!(deletions(&cluster), ["cp-3"]);
    assert_eq!(
        cluster.writes().last().unwrap(),
        "PATCH talosmachines/cp-new"
    );
}

#[test]
fn replacing_a_worker_continues_after_the_new_one_has_joined() {
    let cluster = Cluster::start();
    cluster.exits(0, "approve w-new --yes");
    cluster.exits(0, "replace w-1 --with w-new --yes");
    cluster.exits(3, "replace cp-1 --with cp-2 --yes");
    assert_eq!(deletions(&cluster), ["w-1"]);
}

#[test]
fn reinstalling_a_cloud_machine_says_to_power_it_on() {
    let cluster = Cluster::start();
    cluster.patch(
        "talosmachines/w-1",
        json!({"status": {"powersOffAfterReset": true}}),
    );
    let ran = ichor_asked(&cluster.server, "replace w-1", Some("w-1\ny"));
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(cluster.get("talosmachines/w-1")["spec"]["join"], "abc=");
    insta::assert_snapshot!(ran.err);
}

#[test]
fn the_plan_of_a_replacement_counts_the_new_machine_and_writes_nothing() {
    let cluster = Cluster::start();
    cluster.world().objects.remove("talosmachines/w-2");
    let steps =
        |code, words: &str| cluster.json(code, &format!("plan replace {words}"))["steps"].clone();
    assert_eq!(steps(0, "cp-3 --with cp-new"), json!(["Join", "Remove"]));
    assert_eq!(steps(4, "cp-3"), json!(["Remove", "Join"]));
    assert_eq!(steps(0, "w-new"), json!(["Join"]));
    steps(3, "cp-3 --with w-new");
    steps(3, "cp-3 --with cp-2");
    insta::assert_snapshot!(cluster.exits(0, "plan replace w-1 --with w-new").out);
    cluster.power_off_cp_3();
    assert_eq!(steps(0, "cp-3 --with cp-new"), json!(["Remove", "Join"]));
    steps(4, "cp-2 --with cp-new");
    cluster.patch(
        "talosmachines/cp-new",
        json!({"status": {"maintenance": null}}),
    );
    steps(4, "cp-3 --with cp-new");
    assert!(cluster.writes().is_empty());
}
