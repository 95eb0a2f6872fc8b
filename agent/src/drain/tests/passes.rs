//! Tests the actions, order and request count of a drain pass.

use std::time::Duration;

use http::Method;
use ichor_fake_kubernetes::resources::{BUDGET, NODE, POD};
use serde_json::json;

use super::fake::{Fake, budget, pod, set, terminating};
use super::{Ask, blocked, limits, reasons, run};
use crate::drain::{AgentPod, DrainError, DrainLimits, DrainOutcome};

#[tokio::test]
async fn draining_200_pods_under_one_budget_takes_one_pass_of_207_calls() {
    let pods = (0..200).map(|i| pod(&format!("web-{i:03}"), "web"));
    let fake = Fake::with(pods).budgets([budget("web", "web", 200, 200, 0)]);
    let pass = run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Drained);
    assert_eq!(
        (
            pass.status.total,
            pass.status.evicted,
            pass.status.remaining
        ),
        (200, 200, 0)
    );
    // Node, cordon, two pages of pods, budgets, 200 evictions, pods, the Node's conditions.
    assert_eq!(fake.requests().len(), 207);
    let most = fake.load().most_in_flight;
    assert!((2..=24).contains(&most), "{most} in flight");
}

#[tokio::test]
async fn pods_without_a_pdb_do_not_wait_for_pods_with_one() {
    let pods = (0..100).map(|i| pod(&format!("web-{i:03}"), "web"));
    let free = (0..100).map(|i| pod(&format!("free-{i:03}"), "free"));
    let fake = Fake::with(pods.chain(free)).budgets([budget("web", "web", 200, 200, 0)]);
    let limits = DrainLimits {
        in_flight: 70,
        ..limits()
    };
    let ask = Ask {
        limits,
        ..Ask::default()
    };
    assert_eq!(ask.run(&fake).await.outcome, DrainOutcome::Drained);
    let most = fake.load().most_in_flight;
    assert!((25..=70).contains(&most), "{most} in flight");
}

#[tokio::test]
async fn evictions_are_ordered_by_namespace_and_name() {
    let limits = DrainLimits {
        unbudgeted: 1,
        ..limits()
    };
    // The API server lists this namespace before `default`.
    let elsewhere = set(pod("a", "x"), "/metadata/namespace", json!("default-2"));
    let fake = Fake::with([elsewhere, pod("c", "x"), pod("b", "x")]);
    let ask = Ask {
        limits,
        ..Ask::default()
    };
    assert_eq!(ask.run(&fake).await.outcome, DrainOutcome::Drained);
    assert_eq!(fake.evicted(), ["b", "c", "a"]);
    // One list request covers the PodDisruptionBudgets of both namespaces.
    let all = "/apis/policy/v1/poddisruptionbudgets";
    assert_eq!(fake.count(&Method::GET, all), 1);
}

#[tokio::test]
async fn all_pages_of_the_pod_list_are_read() {
    let fake = Fake::with((0..7).map(|i| pod(&format!("web-{i}"), "web")));
    fake.settings().page_size = Some(3);
    assert_eq!(run(&fake).await.status.total, 7);
    assert_eq!(fake.evicted().len(), 7);
}

#[tokio::test]
async fn eviction_sets_the_pod_uid_and_grace_period() {
    for options in [json!({ "gracePeriodSeconds": 7 }), json!({})] {
        let fake = Fake::with([pod("web", "web")]);
        Ask::options(options.clone()).run(&fake).await;
        let requests = fake.requests();
        let sent = requests.iter().find_map(|r| r.body().get("deleteOptions"));
        let expected = set(options, "/preconditions", json!({ "uid": "uid-web" }));
        assert_eq!(sent, Some(&expected));
    }
}

#[tokio::test]
async fn a_terminating_pod_is_waited_for_and_never_evicted_again() {
    let fake =
        Fake::with([terminating(pod("web", "web"), 600)]).budgets([budget("web", "web", 0, 1, 1)]);
    let pass = run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Progressing);
    assert_eq!(reasons(&pass), [("web", "GracePeriod")]);
    assert_eq!(pass.status.pods[0].budget, None);
    assert!(pass.status.pods[0].message.contains("600 s"));
    assert_eq!(fake.evicted(), Vec::<String>::new());
    // No PodDisruptionBudgets are listed. The calls are Node, cordon, pods and Node conditions.
    assert_eq!(fake.requests().len(), 4);
    let pass = Ask::after(&pass).run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Progressing);
    assert_eq!(fake.evicted(), Vec::<String>::new());
}

#[tokio::test]
async fn pod_is_evicted_once_across_passes() {
    let slow = set(
        pod("web", "web"),
        "/spec/terminationGracePeriodSeconds",
        json!(30),
    );
    let fake = Fake::with([slow]);
    let pass = run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Progressing);
    assert_eq!(reasons(&pass), [("web", "Terminating")]);
    let pass = Ask::after(&pass).run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Progressing);
    fake.clear(POD);
    let pass = Ask::after(&pass).run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Drained);
    assert_eq!((pass.status.total, pass.status.evicted), (1, 1));
    assert_eq!(fake.evicted(), ["web"]);
}

#[tokio::test]
async fn overdue_pod_with_a_finalizer_blocks_and_names_the_finalizer() {
    let held = set(
        terminating(pod("web", "web"), 30),
        "/metadata/finalizers",
        json!(["example.com/hold"]),
    );
    let fake = Fake::with([held.clone()]);
    let pass = run(&fake).await;
    assert_eq!(reasons(&pass), [("web", "Finalizer")]);
    assert!(pass.status.pods[0].message.contains("example.com/hold"));
    assert_eq!(pass.outcome, DrainOutcome::Progressing);

    let overdue = set(
        held,
        "/metadata/deletionTimestamp",
        json!("2026-06-01T11:00:00Z"),
    );
    let fake = Fake::with([overdue]);
    let pass = run(&fake).await;
    assert!(blocked(&pass).contains("example.com/hold"));
}

#[tokio::test]
async fn stuck_terminating_pod_blocks_unless_the_node_is_dead() {
    let stuck = set(
        terminating(pod("web", "web"), 30),
        "/metadata/deletionTimestamp",
        json!("2026-06-01T11:00:00Z"),
    );
    let fake = Fake::with([stuck]);
    let pass = run(&fake).await;
    assert!(blocked(&pass).contains("default/web"));
    assert_eq!(reasons(&pass), [("web", "Terminating")]);
    let ask = Ask {
        dead: true,
        ..Ask::default()
    };
    let pass = ask.run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Drained);
    assert_eq!(pass.status.remaining, 0);
}

#[tokio::test]
async fn admitted_eviction_is_enough_on_a_dead_node() {
    let slow = set(
        pod("web", "web"),
        "/spec/terminationGracePeriodSeconds",
        json!(30),
    );
    let fake = Fake::with([slow]);
    let ask = Ask {
        dead: true,
        ..Ask::default()
    };
    assert_eq!(ask.run(&fake).await.outcome, DrainOutcome::Drained);
    assert_eq!(fake.evicted(), ["web"]);
}

#[tokio::test]
async fn skipped_pods_are_neither_evicted_nor_waited_for() {
    let daemon = set(
        pod("daemon", "d"),
        "/metadata/ownerReferences/0/kind",
        json!("DaemonSet"),
    );
    let mirror = set(
        pod("etcd", "m"),
        "/metadata/annotations",
        json!({ "kubernetes.io/config.mirror": "x" }),
    );
    let finished = set(pod("job", "j"), "/status/phase", json!("Succeeded"));
    let finished = set(finished, "/metadata/ownerReferences", json!([]));
    let fake = Fake::with([daemon, mirror, finished, pod("storage", "skip")]);
    let pass = Ask::options(json!({ "skipSelector": "app=skip" }))
        .run(&fake)
        .await;
    assert_eq!(pass.outcome, DrainOutcome::Drained);
    assert_eq!(pass.status.total, 0);
    assert_eq!(fake.evicted(), Vec::<String>::new());
}

#[tokio::test]
async fn bare_pods_stop_the_drain_and_are_all_named() {
    let bare = |name: &str| set(pod(name, "b"), "/metadata/ownerReferences", json!([]));
    let fake = Fake::with([bare("one"), bare("two"), pod("web", "web")]);
    let pass = run(&fake).await;
    let DrainOutcome::Refused { message } = &pass.outcome else {
        panic!("{:?}", pass.outcome);
    };
    assert!(message.contains("default/one, default/two:"), "{message}");
    assert!(message.contains("spec.drain.unmanaged"), "{message}");
    assert_eq!(
        reasons(&pass),
        [
            ("one", "Unmanaged"),
            ("two", "Unmanaged"),
            ("web", "Waiting")
        ]
    );
    assert_eq!(fake.evicted(), Vec::<String>::new());

    let pass = Ask::options(json!({ "unmanaged": "Evict" }))
        .run(&fake)
        .await;
    assert_eq!(pass.outcome, DrainOutcome::Drained);
}

#[tokio::test]
async fn empty_dir_stops_the_drain_only_with_policy_refuse() {
    let data = set(
        pod("cache", "c"),
        "/spec/volumes",
        json!([{ "name": "tmp", "emptyDir": {} }]),
    );
    let fake = Fake::with([data, pod("web", "web")]);
    let pass = Ask::options(json!({ "emptyDir": "Refuse" }))
        .run(&fake)
        .await;
    assert!(matches!(pass.outcome, DrainOutcome::Refused { .. }));
    assert_eq!(reasons(&pass)[0], ("cache", "EmptyDir"));
    assert_eq!(fake.evicted(), Vec::<String>::new());
    assert_eq!(run(&fake).await.outcome, DrainOutcome::Drained);
}

#[tokio::test]
async fn invalid_skip_selector_fails_before_any_request() {
    let fake = Fake::with([pod("web", "web")]);
    let error = Ask::options(json!({ "skipSelector": "a in b" }))
        .try_run(&fake)
        .await
        .unwrap_err();
    assert!(matches!(error, DrainError::Selector(_)));
    assert!(error.to_string().contains("spec.drain.skipSelector"));
    assert_eq!(fake.requests().len(), 0);
}

#[tokio::test]
async fn agent_pods_are_deleted_last_and_never_evicted() {
    let own = |name: &str| {
        let own = set(pod(name, "x"), "/metadata/namespace", json!("ichor-system"));
        set(
            own,
            "/metadata/labels",
            json!({ "app.kubernetes.io/name": "ichor-agent" }),
        )
    };
    let fake = Fake::with([own("ichor-agent-1"), pod("web", "web")])
        .budgets([budget("web", "web", 0, 1, 1)]);
    let pass = run(&fake).await;
    assert!(blocked(&pass).contains("PodDisruptionBudget default/web"));
    assert_eq!(
        reasons(&pass),
        [("web", "Budget"), ("ichor-agent-1", "Agent")]
    );

    fake.clear(BUDGET);
    let pass = Ask::after(&pass).run(&fake).await;
    let agent = AgentPod {
        namespace: "ichor-system".into(),
        name: "ichor-agent-1".into(),
        uid: "uid-ichor-agent-1".into(),
    };
    assert_eq!(
        pass.outcome,
        DrainOutcome::OnlyAgentPods {
            pods: vec![agent.clone()]
        }
    );
    assert!(!fake.evicted().contains(&"ichor-agent-1".to_owned()));

    // Another pod with the same name is not deleted.
    let limits = DrainLimits::default();
    let other = AgentPod {
        uid: "another".into(),
        ..agent.clone()
    };
    let client = fake.client();
    crate::drain::pass::delete(&client, &other, &limits)
        .await
        .unwrap();
    assert_eq!(fake.list(POD).len(), 1);
    crate::drain::pass::delete(&client, &agent, &limits)
        .await
        .unwrap();
    assert_eq!(fake.list(POD).len(), 0);
    crate::drain::pass::delete(&client, &agent, &limits)
        .await
        .unwrap();
    assert_eq!(
        Ask::after(&pass).run(&fake).await.outcome,
        DrainOutcome::Drained
    );
}

#[tokio::test]
async fn missing_node_of_a_dead_machine_ends_the_pass() {
    let fake = Fake::with([pod("web", "web")]);
    fake.clear(NODE);
    let mut ask = Ask::options(json!({}));
    ask.dead = true;
    let pass = ask.run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::NodeMissing);
    assert_eq!(fake.requests().len(), 1);
}

/// The kubelet and pods outlive the Node object, so PodDisruptionBudgets still apply.
#[tokio::test]
async fn live_machine_without_a_node_is_drained_normally() {
    let fake = Fake::with([pod("web", "web")]).budgets([budget("web", "web", 0, 1, 1)]);
    fake.clear(NODE);
    let pass = run(&fake).await;
    let message = blocked(&pass);
    assert!(
        message.contains("PodDisruptionBudget default/web"),
        "{message}"
    );
    // Once in the count of pods, and once in the notice that the Node is missing.
    assert_eq!(message.matches("worker-1").count(), 2, "{message}");
    assert_eq!(pass.status.remaining, 1);

    // The pod garbage collector ignores PodDisruptionBudgets.
    fake.clear(POD);
    let pass = Ask::after(&pass).run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Drained);
    assert_eq!(pass.status.remaining, 0);
}

#[tokio::test]
async fn drain_times_out_without_deleting_pods() {
    let fake = Fake::with([pod("web", "web")]).budgets([budget("web", "web", 0, 1, 1)]);
    let mut ask = Ask::options(json!({ "timeout": 60 }));
    ask.elapsed = Duration::from_secs(59);
    blocked(&ask.run(&fake).await);
    ask.elapsed = Duration::from_mins(1);
    let pass = ask.run(&fake).await;
    let DrainOutcome::TimedOut { message } = &pass.outcome else {
        panic!("{:?}", pass.outcome);
    };
    assert!(message.contains("spec.drain.timeout (60 s)"), "{message}");
    assert!(
        message.contains("PodDisruptionBudget default/web"),
        "{message}"
    );
    assert_eq!(fake.list(POD).len(), 1);
    assert!(fake.requests().iter().all(|r| r.method() != Method::DELETE));

    // 0 disables the timeout.
    let mut ask = Ask::options(json!({ "timeout": 0 }));
    ask.elapsed = Duration::from_secs(1_000_000);
    blocked(&ask.run(&fake).await);
}

#[tokio::test]
async fn hanging_eviction_does_not_delay_other_pods() {
    let limits = DrainLimits {
        unbudgeted: 1,
        evict: Duration::from_millis(50),
        ..limits()
    };
    let fake = Fake::with([pod("a", "x"), pod("b", "x")]);
    fake.hang("a");
    let ask = Ask {
        limits: limits.clone(),
        ..Ask::default()
    };
    let pass = ask.run(&fake).await;
    assert_eq!(reasons(&pass), [("a", "Error")]);
    assert!(
        pass.status.pods[0]
            .message
            .ends_with(&format!(" {} s", limits.evict.as_secs()))
    );
    assert_eq!(fake.evicted(), ["a", "b"]);

    // The next pass evicts the hanging pod last.
    fake.put(pod("c", "x"));
    let ask = Ask {
        limits,
        previous: Some(pass.status),
        ..Ask::default()
    };
    let pass = ask.run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Progressing);
    assert_eq!(fake.evicted(), ["a", "b", "c", "a"]);
}

#[tokio::test]
async fn evictions_past_the_start_deadline_wait_for_the_next_pass() {
    let fake = Fake::with([pod("a", "x"), pod("b", "x")]);
    let ask = Ask {
        limits: DrainLimits {
            begin_within: Duration::ZERO,
            ..limits()
        },
        ..Ask::default()
    };
    let pass = ask.run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Progressing);
    assert_eq!(reasons(&pass), [("a", "Waiting"), ("b", "Waiting")]);
    assert_eq!(fake.evicted(), Vec::<String>::new());
}

#[tokio::test]
async fn nothing_starts_after_the_lock_is_lost() {
    let fake = Fake::with([pod("web", "web")]);
    let error = Ask::default()
        .run_while(&fake, &|| false)
        .await
        .unwrap_err();
    assert!(matches!(error, DrainError::LockLost));
    // The Node was read but not cordoned.
    assert_eq!(fake.requests().len(), 1);

    let fake = Fake::with((0..200).map(|i| pod(&format!("web-{i:03}"), "web")));
    let held = || fake.evicted().len() < 40;
    let error = Ask::default().run_while(&fake, &held).await.unwrap_err();
    assert!(matches!(error, DrainError::LockLost));
    // Evictions in flight complete, and no new ones are sent.
    assert!(
        (40..=64).contains(&fake.evicted().len()),
        "{}",
        fake.evicted().len()
    );
}

/// Controllers run passes on a multi-threaded runtime.
#[test]
fn pass_future_is_send() {
    fn may_move<F: Send>(_: impl Fn() -> F) {}
    let (client, ask): (fn() -> kube::Client, Ask) = (|| unreachable!(), Ask::default());
    may_move(|| async {
        let client = client();
        crate::drain::pass::run(&|| true, &client, &ask.request()).await
    });
}

#[tokio::test]
async fn pacing_applies_only_to_pods_under_a_budget() {
    let pods = ["web-1", "web-2", "web-3"].map(|name| pod(name, "web"));
    let free = ["free-1", "free-2"].map(|name| pod(name, "free"));
    let fake = Fake::with(pods.into_iter().chain(free)).budgets([budget("web", "web", 3, 3, 0)]);
    let ask = Ask {
        limits: DrainLimits {
            pace: Duration::from_hours(1),
            ..limits()
        },
        ..Ask::default()
    };
    let three = async {
        while fake.evicted().len() < 3 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    tokio::select! {
        pass = ask.run(&fake) => panic!("ended: {:?}", pass.outcome),
        () = three => {}
        () = tokio::time::sleep(Duration::from_mins(1)) => panic!("{:?}", fake.evicted()),
    }
    let mut evicted = fake.evicted();
    evicted.sort();
    assert_eq!(evicted, ["free-1", "free-2", "web-1"]);
}

#[tokio::test]
async fn budget_refusal_skips_the_remaining_paced_evictions() {
    let pods = (0..200).map(|i| pod(&format!("web-{i:03}"), "web"));
    let fake = Fake::with(pods).budgets([budget("web", "web", 0, 200, 200)]);
    let ask = Ask {
        limits: DrainLimits {
            pace: Duration::from_hours(1),
            ..limits()
        },
        ..Ask::default()
    };
    let pass = tokio::time::timeout(Duration::from_mins(1), ask.run(&fake));
    blocked(&pass.await.unwrap());
    assert_eq!(fake.evicted(), ["web-000"]);
}

#[tokio::test]
async fn blocked_pods_are_retried_less_often_than_terminating_pods_are_polled() {
    let leaving = terminating(pod("slow", "slow"), 30);
    let fake = Fake::with([leaving.clone()]);
    assert_eq!(run(&fake).await.again, Duration::from_secs(1));
    let fake = Fake::with([leaving, pod("web", "web")]).budgets([budget("web", "web", 0, 1, 1)]);
    let pass = run(&fake).await;
    assert_eq!(pass.outcome, DrainOutcome::Progressing);
    assert_eq!(pass.again, Duration::from_secs(5));
}
