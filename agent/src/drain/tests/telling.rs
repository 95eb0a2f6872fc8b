//! Tests the drain's status, its Event and the report of attached volumes.

use ichor_api::TalosMachine;
use ichor_api::machine::{BudgetStatus, DrainPodStatus, DrainStatus};
use ichor_fake_kubernetes::objects::{machine, object, typed};
use ichor_fake_kubernetes::resources::{ATTACHMENT, CLAIM, EVENT, NODE, POD};
use serde_json::{Value, json};

use super::fake::{Fake, budget, pod, set};
use super::{Ask, blocked, now, run};
use crate::drain::{DrainLimits, announce_blocked, blocked_note, volume_attachments};

#[tokio::test]
async fn the_status_lists_twenty_pods_and_counts_them_all() {
    let pods = (0..30).map(|i| pod(&format!("web-{i:02}"), "web"));
    let fake = Fake::with(pods).budgets([budget("web", "web", 0, 30, 30)]);
    let pass = run(&fake).await;
    assert_eq!(pass.status.pods.len(), 20);
    assert_eq!(pass.status.pods[19].name, "web-19");
    assert_eq!((pass.status.total, pass.status.remaining), (30, 30));
    assert!(
        blocked(&pass).contains("default/web-00, default/web-01, default/web-02 and 27"),
        "{}",
        blocked(&pass)
    );
}

#[tokio::test]
async fn pods_that_need_attention_are_listed_first() {
    let slow = |i| {
        set(
            pod(&format!("a-{i:02}"), "a"),
            "/spec/terminationGracePeriodSeconds",
            json!(30),
        )
    };
    let fake = Fake::with((0..30).map(slow).chain([pod("web", "web")]))
        .budgets([budget("web", "web", 0, 1, 1)]);
    let pass = run(&fake).await;
    assert_eq!(pass.status.pods[0].name, "web");
    assert_eq!(pass.status.pods[0].reason.as_str(), "Budget");
    assert_eq!(pass.status.remaining, 31);
}

#[tokio::test]
async fn since_is_kept_from_pass_to_pass_and_the_total_never_shrinks() {
    let fake =
        Fake::with([pod("web", "web"), pod("x", "x")]).budgets([budget("web", "web", 0, 1, 1)]);
    let first = run(&fake).await;
    let mut earlier = first.status.clone();
    let noon = earlier.started_at.clone();
    earlier.pods[0].since = serde_json::from_value(json!("2026-06-01T08:00:00Z")).unwrap();
    let kept = earlier.pods[0].since.clone();
    let ask = Ask {
        previous: Some(earlier),
        ..Ask::default()
    };
    let second = ask.run(&fake).await;
    assert_eq!(second.status.pods[0].since, kept);
    assert_eq!(second.status.started_at, noon);
    assert_eq!(
        (
            second.status.total,
            second.status.evicted,
            second.status.remaining
        ),
        (2, 1, 1)
    );
    // Another pod arrives, with `spec.nodeName` set directly.
    fake.put(pod("web-2", "web"));
    let third = Ask::after(&second).run(&fake).await;
    assert_eq!(
        (
            third.status.total,
            third.status.evicted,
            third.status.remaining
        ),
        (3, 1, 2)
    );
}

#[tokio::test]
async fn returning_pods_are_reported_with_their_controller() {
    let fake = Fake::with([pod("pinned-1", "pinned")]);
    let first = run(&fake).await;
    assert_eq!(first.came_back, None);
    let made = |name: &str, at: &str| {
        let pod = set(
            pod(name, "pinned"),
            "/metadata/creationTimestamp",
            json!(at),
        );
        set(pod, "/spec/terminationGracePeriodSeconds", json!(5))
    };
    // Without the time of the cordon, the drain evicts such pods again.
    fake.edit(NODE, "", "worker-1", |node| {
        node["metadata"]["managedFields"] = json!([]);
    });
    // The drain began at noon. The API server's clock may be slightly ahead.
    fake.clear(POD);
    fake.put(made("early", "2026-06-01T12:00:09Z"));
    let pass = Ask::after(&first).run(&fake).await;
    assert_eq!(pass.came_back, None);
    fake.clear(POD);
    fake.put(made("pinned-2", "2026-06-01T12:00:11Z"));
    let pass = Ask::after(&first).run(&fake).await;
    let told = pass.came_back.as_deref().unwrap();
    for part in ["default/pinned-2", "spec.nodeName", "StatefulSet pinned"] {
        assert!(told.contains(part), "{part}: {told}");
    }
    // A blocked drain also reports returning pods.
    let fake = Fake::with([made("pinned-3", "2026-06-01T12:00:30Z")])
        .budgets([budget("pinned", "pinned", 0, 1, 1)]);
    let pass = Ask::after(&first).run(&fake).await;
    assert!(
        blocked(&pass).contains("PodDisruptionBudget")
            && blocked(&pass).contains("default/pinned-3"),
        "{}",
        blocked(&pass)
    );
}

fn long_status(pods: usize) -> DrainStatus {
    let entry = |i| DrainPodStatus {
        namespace: "a-rather-long-namespace-name".into(),
        name: format!("a-rather-long-pod-name-of-a-deployment-{i:03}"),
        reason: ichor_api::reason::Reason::Budget,
        budget: Some(BudgetStatus {
            name: "a-rather-long-budget-name".into(),
            allowed: 0,
            current: 200,
            desired: 200,
        }),
        ..DrainPodStatus::default()
    };
    DrainStatus {
        total: i32::try_from(pods).unwrap(),
        remaining: i32::try_from(pods).unwrap(),
        pods: (0..pods.min(20)).map(entry).collect(),
        ..DrainStatus::default()
    }
}

#[test]
fn long_event_note_is_truncated_and_counts_omitted_pods() {
    let note = blocked_note("worker-1", &long_status(200));
    assert!(note.len() <= 1024, "{}", note.len());
    let shown = note.matches("PodDisruptionBudget a-rather").count();
    assert!(shown > 3, "{note}");
    assert!(
        note.ends_with(&format!("; +{} more", 200 - shown)),
        "{note}"
    );
    let figures = note.split(['(', ')']).nth(1).unwrap().split(' ');
    let figures: Vec<u32> = figures.filter_map(|word| word.parse().ok()).collect();
    assert_eq!(figures, [0, 200, 200], "{note}");
    let note = blocked_note("worker-1", &long_status(1));
    assert!(!note.contains("more"), "{note}");
}

#[tokio::test]
async fn each_blocked_period_creates_one_event() {
    let fake = Fake::with([]);
    let machine: TalosMachine = typed(machine("worker-1", "worker", 1), json!({}));
    let tell = async |episode: &str, instance: &str| {
        announce_blocked(
            &fake.client(),
            &machine,
            episode,
            "web is blocked",
            instance,
            now(),
            &DrainLimits::default(),
        )
        .await
        .unwrap();
    };
    for _ in 0..30 {
        tell("2026-06-01T12:00:00Z", "agent-1").await;
    }
    // After a restart, another instance reports the same episode.
    tell("2026-06-01T12:00:00Z", "agent-2").await;
    assert_eq!(fake.list(EVENT).len(), 1);
    tell("2026-06-01T13:00:00Z", "agent-2").await;
    assert_eq!(fake.list(EVENT).len(), 2);

    let event = fake.list(EVENT).remove(0);
    assert_eq!(event["type"], "Warning");
    assert_eq!(event["reason"], "DrainBlocked");
    assert_eq!(event["metadata"]["namespace"], "default");
    assert_eq!(event["regarding"]["kind"], "TalosMachine");
    assert_eq!(event["regarding"]["uid"], "uid-worker-1");
    assert!(event["action"].as_str().is_some_and(|a| !a.is_empty()));
}

fn attachment(name: &str, node: &str, volume: &str) -> Value {
    let spec = json!({ "attacher": "csi", "nodeName": node, "source": { "persistentVolumeName": volume } });
    object(ATTACHMENT, name, json!({ "spec": spec }))
}

#[tokio::test]
async fn volumes_of_pods_that_stay_are_not_waited_for() {
    let uses = |pod: Value, claim: &str| {
        set(
            pod,
            "/spec/volumes",
            json!([{ "name": "v", "persistentVolumeClaim": { "claimName": claim } }]),
        )
    };
    let daemon = set(
        uses(pod("daemon", "d"), "of-daemon"),
        "/metadata/ownerReferences/0/kind",
        json!("DaemonSet"),
    );
    let skipped = set(
        pod("skipped", "skip"),
        "/spec/volumes",
        json!([{ "name": "scratch", "ephemeral": {} }]),
    );
    let finished = set(
        uses(pod("job", "j"), "of-job"),
        "/status/phase",
        json!("Succeeded"),
    );
    let fake = Fake::with([daemon, skipped, finished]);
    for name in ["daemon", "skipped", "job", "gone"] {
        let volume = format!("pv-{name}");
        fake.put(attachment(&format!("of-{name}"), "worker-1", &volume));
    }
    fake.put(attachment("elsewhere", "worker-2", "pv-gone"));
    for (claim, volume) in [
        ("of-daemon", "pv-daemon"),
        ("skipped-scratch", "pv-skipped"),
        ("of-job", "pv-job"),
    ] {
        let spec = json!({ "volumeName": volume });
        fake.put(object(CLAIM, claim, json!({ "spec": spec })));
    }
    let options = serde_json::from_value(json!({ "skipSelector": "app=skip" })).unwrap();
    let limits = DrainLimits::default();
    let left = volume_attachments(&fake.client(), "worker-1", &options, &limits)
        .await
        .unwrap();
    assert_eq!(left, ["of-gone", "of-job"]);

    fake.clear(ATTACHMENT);
    let left = volume_attachments(&fake.client(), "worker-1", &options, &limits)
        .await
        .unwrap();
    assert_eq!(left, Vec::<String>::new());
}
