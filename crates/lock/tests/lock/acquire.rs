//! Tests when an operation can acquire the lock.

use std::sync::Arc;
use std::time::Duration;

use ichor_lock::testing::{Asked, Fault, MemoryStore, ScriptedView};
use ichor_lock::{
    AcquireError, Durations, LeaseError, LeaseStore, Operation, UnsettledIntent, View, ViewError,
    acquire_disruptive,
};

use crate::common::{Agent, held_by, pass, permit, removal, secs};

fn unsettled(operation: &str) -> UnsettledIntent {
    UnsettledIntent {
        machine: "cp-9".into(),
        step: "Reset".into(),
        operation: operation.into(),
        message: "sent 3 minutes ago".into(),
    }
}

#[tokio::test(start_paused = true)]
async fn first_acquisition_creates_the_lease_and_blocks_the_next() {
    let store = MemoryStore::new();
    let (a, b) = (Agent::new("pod-a", &store), Agent::new("pod-b", &store));
    let lock = a.acquire(&removal("cp-1")).await.unwrap();
    let record = store.record().unwrap();
    assert_eq!(
        record.holder.as_deref(),
        Some("removal/TalosMachine/cp-1/uid-cp-1@pod-a")
    );
    assert_eq!(record.duration, Some(secs(300)));
    assert_eq!(lock.fencing(), (record.uid.as_str(), record.transitions));
    match b.acquire(&removal("cp-2")).await {
        Err(AcquireError::Held {
            holder,
            operation,
            since,
            until_hint,
            ..
        }) => {
            assert_eq!(holder, "removal/TalosMachine/cp-1/uid-cp-1@pod-a");
            assert_eq!(operation, Some(removal("cp-1")));
            assert_eq!(since, record.acquire_time);
            assert_eq!(until_hint, Some(secs(300)));
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn two_operations_in_one_process_exclude_each_other() {
    let store = MemoryStore::new();
    let a = Agent::new("pod-a", &store);
    let lock = a.acquire(&removal("cp-1")).await.unwrap();
    let writes = store.writes().len();
    assert!(held_by(&a.acquire(&removal("cp-2")).await).is_some());
    assert!(
        held_by(&a.acquire(&removal("cp-1")).await).is_some(),
        "a second guard of one hold"
    );
    assert_eq!(store.writes().len(), writes, "nothing was written");
    lock.release().await.unwrap();
    let _taken = a.acquire(&removal("cp-2")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn one_of_many_racing_tasks_acquires_the_lock() {
    let store = MemoryStore::new();
    let agent = Arc::new(Agent::new("pod-a", &store));
    for _ in 0..3 {
        // Slow writes let every task read before the first write is stored.
        store.fail_write(Fault::Slow(secs(1)));
    }
    let tasks: Vec<_> = (0..5)
        .map(|_| {
            let agent = Arc::clone(&agent);
            tokio::spawn(async move { agent.acquire(&removal("cp-1")).await })
        })
        .collect();
    let mut locks = Vec::new();
    for task in tasks {
        locks.extend(task.await.unwrap().ok());
    }
    assert_eq!(locks.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn one_of_two_racing_agents_acquires_the_lock() {
    for first in [removal("cp-1"), removal("cp-2")] {
        let store = MemoryStore::new();
        let (a, b) = (Agent::new("pod-a", &store), Agent::new("pod-b", &store));
        store.fail_write(Fault::Slow(secs(2)));
        store.fail_write(Fault::Slow(secs(1)));
        // Includes the same operation, because two agents may both believe that they are the
        // leader.
        let other = removal("cp-1");
        let (one, two) = tokio::join!(a.acquire(&first), b.acquire(&other));
        assert!(one.is_ok() != two.is_ok(), "{one:?} {two:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn restarted_container_resumes_its_operation_immediately() {
    let store = MemoryStore::new();
    let a = Agent::new("pod-a", &store);
    let lock = a.acquire(&removal("cp-1")).await.unwrap();
    let before = lock.fencing().1;
    // Simulate a kill: no release and no further renewals.
    drop(lock);
    drop(a);
    let restarted = Agent::new("pod-a", &store);
    assert!(
        held_by(&restarted.acquire(&removal("cp-2")).await).is_some(),
        "another operation waits"
    );
    let lock = restarted.acquire(&removal("cp-1")).await.unwrap();
    assert!(
        lock.fencing().1 > before,
        "a hold of its own, by the fencing token"
    );
}

#[tokio::test(start_paused = true)]
async fn another_agent_cannot_resume_a_held_operation() {
    let store = MemoryStore::new();
    let (a, b) = (Agent::new("pod-a", &store), Agent::new("pod-b", &store));
    let _kept = a.acquire(&removal("cp-1")).await.unwrap();
    assert!(held_by(&b.acquire(&removal("cp-1")).await).is_some());
}

#[tokio::test(start_paused = true)]
async fn only_the_same_operation_resumes_a_handed_over_lock() {
    let store = MemoryStore::new();
    let (a, b) = (Agent::new("pod-a", &store), Agent::new("pod-b", &store));
    let mut lock = a.acquire(&removal("cp-1")).await.unwrap();
    permit(&mut lock, "Reset")
        .await
        .unwrap()
        .begin()
        .unwrap()
        .finish()
        .ok_or(())
        .unwrap_err();
    lock.hand_over().await.unwrap();
    assert_eq!(
        store.holder().unwrap(),
        "removal/TalosMachine/cp-1/uid-cp-1@handed-over"
    );
    let record = store.record().unwrap();
    assert_eq!(
        record.step_of(&removal("cp-1")).unwrap().0,
        "Reset",
        "the step stays"
    );
    assert!(held_by(&b.acquire(&removal("cp-2")).await).is_some());
    let _taken = b.acquire(&removal("cp-1")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn dead_holder_is_replaced_only_after_the_full_duration() {
    let store = MemoryStore::new();
    let (a, b) = (Agent::new("pod-a", &store), Agent::new("pod-b", &store));
    let mut lock = a.acquire(&removal("cp-1")).await.unwrap();
    permit(&mut lock, "Reset")
        .await
        .unwrap()
        .begin()
        .unwrap()
        .finish()
        .ok_or(())
        .unwrap_err();
    drop(lock);
    assert!(
        held_by(&b.acquire(&removal("cp-2")).await).is_some(),
        "first sight"
    );
    pass(299).await;
    assert!(
        held_by(&b.acquire(&removal("cp-2")).await).is_some(),
        "one second early"
    );
    assert_eq!(b.manager.expires_in(&store.key()), Some(secs(1)));
    pass(1).await;
    let lock = b.acquire(&removal("cp-2")).await.unwrap();
    let left = lock.predecessor().expect("what the dead one left");
    assert_eq!(left.step_of(&removal("cp-1")).unwrap().0, "Reset");
    // The step also survives a release. Only clearing the dead operation removes it.
    lock.release().await.unwrap();
    assert!(store.record().unwrap().step_of(&removal("cp-1")).is_some());
}

#[tokio::test(start_paused = true)]
async fn restarted_process_waits_the_full_duration() {
    let store = MemoryStore::new();
    let a = Agent::new("pod-a", &store);
    drop(a.acquire(&removal("cp-1")).await.unwrap());
    let b = Agent::new("pod-b", &store);
    assert!(held_by(&b.acquire(&removal("cp-2")).await).is_some());
    pass(299).await;
    let restarted = Agent::new("pod-b", &store);
    pass(1).await;
    assert!(held_by(&restarted.acquire(&removal("cp-2")).await).is_some());
    pass(299).await;
    assert!(held_by(&restarted.acquire(&removal("cp-2")).await).is_some());
    pass(1).await;
    let _taken = restarted.acquire(&removal("cp-2")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn renewing_holder_keeps_the_lock() {
    let store = MemoryStore::new();
    let (a, b) = (Agent::new("pod-a", &store), Agent::new("pod-b", &store));
    let lock = a.acquire(&removal("cp-1")).await.unwrap();
    for _ in 0..60 {
        pass(59).await;
        assert!(held_by(&b.acquire(&removal("cp-2")).await).is_some());
    }
    assert!(!lock.is_lost());
}

#[tokio::test(start_paused = true)]
async fn watch_observations_count_toward_expiry() {
    let store = MemoryStore::new();
    let a = Agent::new("pod-a", &store);
    drop(a.acquire(&removal("cp-1")).await.unwrap());
    let b = Agent::new("pod-b", &store);
    b.manager.observe(&store.key(), store.record().as_ref());
    pass(300).await;
    assert_eq!(b.manager.expires_in(&store.key()), Some(Duration::ZERO));
    // A watch observation alone is not enough if the Lease has changed since.
    store.edit(|record| record.renew_time = Some("later".into()));
    assert!(held_by(&b.acquire(&removal("cp-2")).await).is_some());
    b.manager.observe(&store.key(), store.record().as_ref());
    pass(300).await;
    let _taken = b.acquire(&removal("cp-2")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn wall_clocks_do_not_affect_expiry() {
    for renewed in [
        "2025-12-31T23:00:00.000000Z",
        "2026-01-01T01:00:00.000000Z",
        "2999-01-01T00:00:00.000000Z",
        "1970-01-01T00:00:00Z",
        "0000-99-99T99:99:99.123456789123Z",
        "garbage",
        "",
    ] {
        let store = MemoryStore::new();
        let skewed = store.with_wall_clock(renewed);
        let a = Agent::new("pod-a", &skewed);
        let b = Agent::new("pod-b", &store);
        let lock = a.acquire(&removal("cp-1")).await.unwrap();
        assert_eq!(store.record().unwrap().renew_time.as_deref(), Some(renewed));
        assert!(
            held_by(&b.acquire(&removal("cp-2")).await).is_some(),
            "{renewed}: taken over a live one"
        );
        pass(200).await;
        assert!(!lock.is_lost(), "{renewed}");
        drop(lock);
        assert!(
            held_by(&b.acquire(&removal("cp-2")).await).is_some(),
            "{renewed}: taken at once"
        );
        pass(300).await;
        let _taken = b.acquire(&removal("cp-2")).await.expect(renewed);
    }
}

#[tokio::test(start_paused = true)]
async fn expiry_uses_the_lease_duration_up_to_300_s() {
    for (written, wait) in [
        (Some(secs(15)), 15),
        (Some(secs(300)), 300),
        (None, 300),
        (Some(Duration::ZERO), 300),
        (Some(secs(86_400 * 365)), 300),
        (Some(Duration::MAX), 300),
    ] {
        let store = MemoryStore::new();
        store.edit(|record| {
            record.holder = Some("somebody-unknown".into());
            record.duration = written;
            record.transitions = i64::MAX;
        });
        // A short local Lease duration must not shorten the wait for another holder's Lease.
        let durations = Durations {
            lease: secs(15),
            margin: secs(2),
            renew: secs(3),
            ..Durations::default()
        };
        let agent = Agent::with("pod-b", &store, durations);
        match agent.acquire(&removal("cp-2")).await {
            Err(AcquireError::Held {
                holder,
                operation,
                until_hint,
                ..
            }) => {
                assert_eq!((holder.as_str(), operation), ("somebody-unknown", None));
                assert_eq!(until_hint, Some(secs(wait)), "{written:?}");
            }
            other => panic!("{written:?}: {other:?}"),
        }
        pass(wait - 1).await;
        assert!(
            held_by(&agent.acquire(&removal("cp-2")).await).is_some(),
            "{written:?}"
        );
        pass(1).await;
        let _taken = agent.acquire(&removal("cp-2")).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn lease_without_a_holder_is_always_free() {
    for holder in [None, Some(String::new())] {
        let store = MemoryStore::new();
        store.edit(|record| {
            record.holder = holder;
            record.transitions = -7;
            record.renew_time = Some("2999".into());
        });
        let lock = Agent::new("pod-a", &store)
            .acquire(&removal("cp-1"))
            .await
            .unwrap();
        assert!(lock.fencing().1 >= 0);
    }
}

#[tokio::test(start_paused = true)]
async fn transition_is_checked_before_and_under_the_lock() {
    let store = MemoryStore::new();
    let agent = Agent::new("pod-a", &store);
    let view = ScriptedView::watching(&store).transitioning([Ok(Some("4 control planes".into()))]);
    let refused = agent
        .acquire_with(&removal("cp-1"), &view, false)
        .await
        .unwrap_err();
    assert_eq!(
        refused,
        AcquireError::Transitioning("4 control planes".into())
    );
    assert_eq!(
        (store.writes().len(), store.reads()),
        (0, 0),
        "the Lease was not touched"
    );

    let view = ScriptedView::watching(&store)
        .transitioning([Ok(None), Ok(Some("4 control planes".into()))]);
    let refused = agent
        .acquire_with(&removal("cp-1"), &view, false)
        .await
        .unwrap_err();
    assert_eq!(
        refused,
        AcquireError::Transitioning("4 control planes".into())
    );
    let me = Some("removal/TalosMachine/cp-1/uid-cp-1@pod-a".to_owned());
    assert_eq!(
        view.asked(),
        [
            Asked {
                question: "transitioning",
                holder: None
            },
            Asked {
                question: "unsettled_intents (settling)",
                holder: me.clone()
            },
            Asked {
                question: "transitioning",
                holder: me
            },
        ]
    );
    assert_eq!(store.holder(), None, "given back");
}

#[tokio::test(start_paused = true)]
async fn operation_that_completes_a_transition_skips_the_check() {
    let store = MemoryStore::new();
    let view = ScriptedView::watching(&store).transitioning([Ok(Some("4 control planes".into()))]);
    let agent = Agent::new("pod-a", &store);
    let _taken = agent
        .acquire_with(&removal("cp-1"), &view, true)
        .await
        .unwrap();
    assert_eq!(view.asked().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn unsettled_intent_of_another_operation_blocks_acquisition() {
    let store = MemoryStore::new();
    let agent = Agent::new("pod-a", &store);
    let other = removal("cp-9").to_string();
    let view = ScriptedView::watching(&store).unsettled([unsettled(&other)], false);
    match agent.acquire_with(&removal("cp-1"), &view, true).await {
        Err(AcquireError::Unsettled(intents)) => assert_eq!(intents[0].operation, other),
        result => panic!("{result:?}"),
    }
    assert_eq!(store.holder(), None, "given back");
    assert!(
        view.asked().iter().all(|asked| asked.holder.is_some()),
        "settled only under the lock"
    );

    let view = ScriptedView::watching(&store).unsettled([unsettled(&other)], true);
    let lock = agent
        .acquire_with(&removal("cp-1"), &view, true)
        .await
        .unwrap();
    lock.release().await.unwrap();

    // An operation's own intent does not block it: it settles that intent under the lock.
    let view =
        ScriptedView::watching(&store).unsettled([unsettled(&removal("cp-1").to_string())], false);
    let _taken = agent
        .acquire_with(&removal("cp-1"), &view, true)
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn view_error_prevents_acquisition() {
    let store = MemoryStore::new();
    let agent = Agent::new("pod-a", &store);
    for answers in [
        vec![Err(ViewError("403".into()))],
        vec![Ok(None), Err(ViewError("403".into()))],
    ] {
        let view = ScriptedView::default().transitioning(answers);
        let refused = agent
            .acquire_with(&removal("cp-1"), &view, false)
            .await
            .unwrap_err();
        assert_eq!(refused, AcquireError::View(ViewError("403".into())));
        assert_eq!(store.holder(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn lost_response_is_resolved_by_reading_the_lease() {
    // The lock is acquired whether the write was applied, must be retried, or arrives late.
    for (fault, writes) in [
        (Fault::LostAfter, 1),
        (Fault::LostBefore, 1),
        (Fault::Late(secs(3)), 1),
        (Fault::Hangs, 1),
    ] {
        let store = MemoryStore::new();
        let agent = Agent::new("pod-a", &store);
        store.fail_write(fault.clone());
        let lock = agent.acquire(&removal("cp-1")).await.unwrap();
        assert_eq!(store.writes().len(), writes, "{fault:?}");
        pass(120).await;
        assert!(!lock.is_lost(), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lost_response_does_not_claim_another_agents_write() {
    let store = MemoryStore::new();
    let (a, b) = (Agent::new("pod-a", &store), Agent::new("pod-b", &store));
    // A's write is lost, and B acquires the Lease before A reads it back.
    store.fail_write(Fault::LostBefore);
    store.fail_read(Fault::Slow(Duration::ZERO));
    store.fail_read(Fault::Slow(secs(5)));
    let operation = removal("cp-1");
    let (lost, taken) = tokio::join!(a.acquire(&operation), async {
        pass(1).await;
        b.acquire(&operation).await
    });
    assert!(taken.is_ok());
    assert_eq!(
        held_by(&lost),
        Some("removal/TalosMachine/cp-1/uid-cp-1@pod-b")
    );
}

#[tokio::test(start_paused = true)]
async fn store_errors_are_reported_and_leave_nothing_held() {
    let store = MemoryStore::new();
    let agent = Agent::new("pod-a", &store);
    store.fail_write(Fault::Refused("forbidden".into()));
    let refused = agent.acquire(&removal("cp-1")).await.unwrap_err();
    assert_eq!(
        refused,
        AcquireError::Store(LeaseError::Other("forbidden".into()))
    );
    store.fail_read(Fault::Hangs);
    let operation = removal("cp-1");
    let silent = tokio::time::timeout(secs(11), agent.acquire(&operation))
        .await
        .expect("an end to the wait");
    assert!(matches!(
        silent,
        Err(AcquireError::Store(LeaseError::Other(_)))
    ));
    // The write is applied, its response is lost, and the following read fails.
    store.fail_write(Fault::LostAfter);
    store.fail_read(Fault::Slow(Duration::ZERO));
    store.fail_read(Fault::Refused("down".into()));
    let unknown = agent.acquire(&removal("cp-1")).await.unwrap_err();
    assert!(
        matches!(&unknown, AcquireError::Store(LeaseError::Unknown(why)) if why.contains("down")),
        "{unknown:?}"
    );
    assert_eq!(agent.manager.live(&store.key()), None);
    // The Lease names this operation, so the operation resumes it.
    let _taken = agent.acquire(&removal("cp-1")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn canceled_acquisition_does_not_block_this_process() {
    let store = MemoryStore::new();
    let agent = Agent::new("pod-a", &store);
    store.fail_write(Fault::Slow(secs(5)));
    let operation = removal("cp-1");
    let cut = tokio::time::timeout(secs(2), agent.acquire(&operation)).await;
    assert!(cut.is_err());
    let view = ScriptedView::default();
    let again = acquire_disruptive(
        &agent.manager,
        Arc::new(store.clone()),
        &view,
        &operation,
        true,
    );
    let _taken = again.await.unwrap();
}

/// A view during whose checks another client takes the Lease.
struct Robbed(MemoryStore);

#[async_trait::async_trait]
impl View for Robbed {
    async fn transitioning(&self) -> Result<Option<String>, ViewError> {
        Ok(None)
    }
    async fn unsettled_intents(
        &self,
        _: &Operation,
        _: bool,
    ) -> Result<Vec<UnsettledIntent>, ViewError> {
        self.0.edit(|record| record.holder = Some("thief".into()));
        pass(70).await;
        Ok(Vec::new())
    }
    async fn intents_of(&self, _: &Operation) -> Result<Vec<UnsettledIntent>, ViewError> {
        Ok(Vec::new())
    }
}

#[tokio::test(start_paused = true)]
async fn lock_lost_during_the_checks_is_not_returned() {
    let store = MemoryStore::new();
    let agent = Agent::new("pod-a", &store);
    let view = Robbed(store.clone());
    let lock = acquire_disruptive(
        &agent.manager,
        Arc::new(store.clone()),
        &view,
        &removal("cp-1"),
        true,
    )
    .await;
    assert_eq!(lock.unwrap_err(), AcquireError::Store(LeaseError::Conflict));
    assert_eq!(store.holder().as_deref(), Some("thief"));
}
