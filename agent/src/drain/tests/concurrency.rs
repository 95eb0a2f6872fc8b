//! Evictions under one PodDisruptionBudget, on slow and fast API servers.

use std::time::Duration;

use ichor_fake_kubernetes::RequestFault;
use ichor_fake_kubernetes::resources::{BUDGET, POD};

use super::fake::{Fake, budget, pod};
use super::{Ask, blocked, reasons, run};
use crate::drain::{DrainError, DrainLimits, DrainOutcome};

fn server() -> Fake {
    let pods = (0..100).map(|i| pod(&format!("web-{i:03}"), "web"));
    Fake::with(pods).budgets([budget("web", "web", 100, 100, 0)])
}

/// Drains the Node, and counts the evictions that failed or timed out.
async fn failures(status_write: Duration, limits: DrainLimits) -> usize {
    let fake = server();
    fake.load().status_write = Some(status_write);
    let mut ask = Ask {
        limits,
        ..Ask::default()
    };
    let mut failures = 0;
    for _ in 0..100 {
        let pass = ask.run(&fake).await;
        if pass.outcome == DrainOutcome::Drained {
            return failures;
        }
        failures += reasons(&pass)
            .iter()
            .filter(|(_, reason)| *reason != "Waiting")
            .count();
        ask.previous = Some(pass.status);
    }
    panic!("{} pods remain", fake.list(POD).len());
}

#[tokio::test(start_paused = true)]
async fn no_eviction_times_out_on_a_slow_api_server() {
    for seconds in [0.7, 1.5, 2.5, 5.0] {
        let write = Duration::from_secs_f64(seconds);
        let fixed = DrainLimits {
            initial_per_budget: usize::MAX,
            slow_eviction: Duration::MAX,
            ..DrainLimits::default()
        };
        assert_ne!(failures(write, fixed).await, 0, "{seconds} s is not slow");
        assert_eq!(
            failures(write, DrainLimits::default()).await,
            0,
            "{seconds} s"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn concurrency_reaches_its_limit_on_a_fast_api_server() {
    let fake = server();
    assert_eq!(run(&fake).await.outcome, DrainOutcome::Drained);
    assert_eq!(fake.load().most_in_flight, 24);
}

#[tokio::test(start_paused = true)]
async fn a_slow_webhook_does_not_lower_the_concurrency() {
    let fake = server();
    fake.load().admission = Duration::from_secs(3);
    assert_eq!(run(&fake).await.outcome, DrainOutcome::Drained);
    assert_eq!(fake.load().most_in_flight, 24);
}

#[tokio::test(start_paused = true)]
async fn the_other_pods_leave_in_the_same_pass_while_some_evictions_hang() {
    for hanging in [0..8, 5..6] {
        let fake = server();
        fake.load().admission = Duration::from_secs(1);
        for i in hanging.clone() {
            fake.hang(&format!("web-{i:03}"));
        }
        run(&fake).await;
        assert_eq!(fake.list(POD).len(), hanging.len());
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_is_blocked_if_every_eviction_that_a_pass_has_time_for_hangs() {
    let without_budget = server();
    without_budget.clear(BUDGET);
    for fake in [server(), without_budget] {
        fake.fail("/eviction", RequestFault::Hang);
        let pass = run(&fake).await;
        assert!(fake.evicted().len() < 100);
        assert!(blocked(&pass).contains("timed out"), "{}", blocked(&pass));
    }
}

#[tokio::test(start_paused = true)]
async fn no_eviction_under_a_budget_starts_after_the_lock_is_lost() {
    let fake = server();
    let held = || fake.evicted().is_empty();
    let error = Ask::default().run_while(&fake, &held).await.unwrap_err();
    assert!(matches!(error, DrainError::LockLost));
    assert!(fake.evicted().len() <= 2, "{:?}", fake.evicted());
}
