//! The `backup` commands, and backups in `status`, `why` and `doctor`.

use ichor_fake_kubernetes::objects::condition;
use serde_json::{Value, json};

use crate::support::{Cluster, ichor};

const KEY: &str = "demo/demo-2026-01-01T03:00:00Z.snap.zst.age";

pub fn configure(cluster: &Cluster) {
    let spec = json!({"schedule": "0 3 * * *", "recipients": ["age1"], "s3": {"bucket": "b", "credentialsSecretRef": {"name": "s3"}}});
    let backup = json!({"key": KEY, "takenAt": "2026-01-01T03:00:00Z", "trigger": "Scheduled", "size": 5000, "databaseSize": 50 << 20, "revision": 7, "machine": "cp-1\u{1b}[2J"});
    let status =
        json!({"location": "s3://b/demo", "dueAt": "2999-01-01T00:00:00Z", "verified": [backup]});
    cluster.patch(
        "talosclusters/demo",
        json!({"spec": {"backup": spec}, "status": {"backup": status}}),
    );
}

fn report(cluster: &Cluster, words: &str) -> Value {
    serde_json::from_str(&ichor(cluster, &format!("{words} -o json")).out).unwrap()
}

#[test]
fn history_lists_a_scheduled_backup_as_automatic() {
    let cluster = Cluster::start();
    configure(&cluster);
    let entries = report(&cluster, "history");
    let entry = entries.as_array().unwrap().last().unwrap();
    assert_eq!(entry["key"], KEY);
    assert_eq!(entry["requestedBy"], "system:ichor:automatic");
    let table = ichor(&cluster, "history -o wide").out;
    assert!(table.contains(KEY), "{table}");
    assert!(!ichor(&cluster, "history").out.contains("backup"));
}

fn doctor(cluster: &Cluster) -> String {
    let out = ichor(cluster, "doctor --timeout=0").out;
    let line = out.lines().find(|line| line.contains("backups of demo"));
    line.unwrap().split(' ').next().unwrap().to_owned()
}

#[test]
fn create_requires_settings_and_names_no_destination() {
    let cluster = Cluster::start();
    assert!(
        cluster
            .exits(1, "backup create")
            .err
            .contains("spec.backup")
    );
    assert_eq!(cluster.writes(), [""; 0]);
    configure(&cluster);
    cluster.exits(0, "backup create tcl/demo");
    assert_eq!(cluster.created()["spec"]["etcdSnapshot"], json!({}));
}

#[test]
fn list_and_status_show_the_key() {
    let cluster = Cluster::start();
    configure(&cluster);
    let out = cluster.exits(0, "backup list -o wide").out;
    let row: Vec<_> = out.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(
        [row[0], row[2], row[3], row[4]],
        [KEY, "Scheduled", "5Ki", "50Mi"]
    );
    assert!(!out.contains('\u{1b}'));
    assert_eq!(cluster.json(0, "backup list")["backups"][0]["key"], KEY);
    assert_eq!(
        report(&cluster, "status")["clusters"][0]["lastBackup"]["key"],
        KEY
    );
}

#[test]
fn missing_overdue_and_failed_backups_are_reported() {
    let cluster = Cluster::start();
    for (status, expected) in [
        (json!({}), "ok"),
        (json!({"backup": {"verified": []}}), "unknown"),
        (
            json!({"backup": {"verified": [], "dueAt": "2020-01-01T00:00:00Z"}}),
            "WRONG",
        ),
        (
            json!({"backup": {"dueAt": "2020-01-01T00:00:00Z"}}),
            "WRONG",
        ),
        (
            json!({"conditions": [condition("BackedUp", "False", "UploadFailed")]}),
            "WRONG",
        ),
    ] {
        configure(&cluster);
        cluster.patch("talosclusters/demo", json!({"status": status}));
        assert_eq!(doctor(&cluster), expected, "{status}");
    }
    let why = report(&cluster, "why").to_string();
    assert!(
        why.contains("UploadFailed") && why.contains("kubectl ichor backup create demo -w"),
        "{why}"
    );
}
