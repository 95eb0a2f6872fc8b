//! The inputs that make an idle machine merge its patches again.

use ichor_api::TalosConfigPatch;
use serde_json::json;

use super::*;
use crate::runtime::testing::offline;

/// A worker that has the sysctl `a: "1"`.
fn idle_machine() -> TalosMachine {
    let applied = json!({"type": CONFIG_APPLIED, "status": "True", "reason": "Applied", "message": "", "lastTransitionTime": "2027-01-04T00:00:00Z"});
    let entry = json!({"map": "machine.sysctls", "key": "a", "value": "1", "patch": "p", "state": "Applied", "version": 2});
    serde_json::from_value(json!({
        "metadata": {"name": "worker-1", "uid": "worker-1", "resourceVersion": "1", "labels": {"zone": "a"}},
        "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "address": "192.0.2.1"},
        "status": {"conditions": [applied], "configuration": [entry]},
    }))
    .unwrap()
}

fn patches(value: &str) -> Arc<Vec<ParsedPatch>> {
    let spec = json!({
        "clusterRef": {"name": "demo"},
        "target": {"selector": {"matchLabels": {"zone": "a"}}},
        "patch": json!({"machine": {"sysctls": {"a": value}}}).to_string(),
    });
    let patch = TalosConfigPatch::new("p", serde_json::from_value(spec).unwrap());
    Arc::new(vec![ParsedPatch::new(patch)])
}

/// The new values of the outstanding changes.
fn pending(
    matches: &Table<LastMatch>,
    patches: &Arc<Vec<ParsedPatch>>,
    all: &[&TalosMachine],
) -> Vec<Option<String>> {
    let changes = pending_changes(matches, patches, all[0], all);
    changes.into_iter().map(|(_, value)| value).collect()
}

/// A table in which [`idle_machine`] has matched the returned patches.
fn matched() -> (Table<LastMatch>, Arc<Vec<ParsedPatch>>) {
    let (matches, patches) = (offline().table(|_| LastMatch::default()), patches("1"));
    assert!(pending(&matches, &patches, &[&idle_machine()]).is_empty());
    (matches, patches)
}

/// A machine that the patch no longer targets. Its version is unchanged, so only a merge notices.
fn relabeled() -> TalosMachine {
    let mut machine = idle_machine();
    machine.metadata.labels = None;
    machine
}

#[tokio::test]
async fn merge_is_skipped_until_the_machine_has_a_new_version() {
    let (matches, patches) = matched();
    let mut machine = relabeled();
    assert!(pending(&matches, &patches, &[&machine]).is_empty());
    machine.metadata.resource_version = Some("2".to_owned());
    assert_eq!(pending(&matches, &patches, &[&machine]), [None]);
}

/// An edit of a patch, of its Secret or of the cluster's Kubernetes version replaces the cache.
#[tokio::test]
async fn new_patch_cache_is_merged_until_the_record_matches() {
    let (matches, old) = matched();
    drop(old);
    let (new, machine) = (patches("2"), idle_machine());
    for _ in 0..2 {
        assert_eq!(pending(&matches, &new, &[&machine]), [Some("2".to_owned())]);
    }
}

#[tokio::test]
async fn merge_is_not_skipped_after_a_failed_boot_of_another_machine() {
    let (matches, patches) = matched();
    let mut other = idle_machine();
    other.metadata.name = Some("worker-2".to_owned());
    other.metadata.uid = Some("worker-2".to_owned());
    let change = json!({"map": "machine.files", "key": "/var/a"});
    let failure = json!({"bootID": "boot", "cause": "unhealthy", "changes": [change]});
    other.status.as_mut().unwrap().boot_failure = serde_json::from_value(failure).unwrap();
    assert_eq!(pending(&matches, &patches, &[&relabeled(), &other]), [None]);
}

#[tokio::test]
async fn merge_is_skipped_only_while_the_machine_reports_applied() {
    let (matches, patches) = matched();
    let mut machine = relabeled();
    machine.status.as_mut().unwrap().conditions.clear();
    assert_eq!(pending(&matches, &patches, &[&machine]), [None]);
}

#[tokio::test]
async fn a_check_for_drift_stays_due_until_the_procedure_runs() {
    let (ctx, machine) = (offline(), idle_machine());
    let matches = ctx.table(|_| LastMatch::default());
    let earlier = drift_period(&ctx, &machine).wrapping_sub(3);
    *locked(&matches.get("worker-1").period) = Some(earlier);
    assert!(is_its_turn(&ctx, &matches, &machine) && is_its_turn(&ctx, &matches, &machine));
}
