//! Tests the release of locks whose operation no longer exists.

use ichor_lock::testing::{MemoryStore, ScriptedView};
use ichor_lock::{AcquireError, LeaseError, Operation, UnsettledIntent, clear_abandoned};

use crate::common::{Agent, held_by, pass, permit, removal, secs};

async fn clear(agent: &Agent, view: &ScriptedView, gone: &Operation) -> Result<(), AcquireError> {
    let seen = agent.store.record().unwrap();
    clear_abandoned(&agent.manager, &agent.store, view, &seen, gone, false).await
}

#[tokio::test(start_paused = true)]
async fn any_leader_clears_the_lock_of_a_deleted_operation() {
    let store = MemoryStore::new();
    let (a, b) = (Agent::new("pod-a", &store), Agent::new("pod-b", &store));
    drop(a.acquire(&removal("cp-1")).await.unwrap());
    clear(&b, &ScriptedView::default(), &removal("cp-1"))
        .await
        .unwrap();
    assert_eq!(store.holder(), None);
    let _taken = b.acquire(&removal("cp-2")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn other_and_unknown_holders_are_not_cleared() {
    let store = MemoryStore::new();
    let a = Agent::new("pod-a", &store);
    drop(a.acquire(&removal("cp-1")).await.unwrap());
    let recreated = Operation {
        uid: "another".into(),
        ..removal("cp-1")
    };
    for gone in [removal("cp-2"), recreated] {
        clear(&a, &ScriptedView::default(), &gone).await.unwrap();
        assert!(store.holder().is_some());
    }
    store.edit(|record| record.holder = Some("somebody".into()));
    clear(&a, &ScriptedView::default(), &removal("cp-1"))
        .await
        .unwrap();
    assert_eq!(store.holder().as_deref(), Some("somebody"));
}

#[tokio::test(start_paused = true)]
async fn unsettled_intent_prevents_clearing() {
    let store = MemoryStore::new();
    let a = Agent::new("pod-a", &store);
    drop(a.acquire(&removal("cp-1")).await.unwrap());
    let intent = UnsettledIntent {
        machine: "cp-1".into(),
        step: "Reset".into(),
        operation: removal("cp-1").to_string(),
        message: "sent".into(),
    };
    let view = ScriptedView::default().unsettled([intent], false);
    assert!(matches!(
        clear(&a, &view, &removal("cp-1")).await,
        Err(AcquireError::Unsettled(_))
    ));
    assert!(store.holder().is_some());
}

#[tokio::test(start_paused = true)]
async fn the_step_of_a_completed_operation_does_not_delay_clearing() {
    let store = MemoryStore::new();
    let (a, b) = (Agent::new("pod-a", &store), Agent::new("pod-b", &store));
    let (operation, view) = (removal("cp-1"), ScriptedView::default());
    let mut lock = a.acquire(&operation).await.unwrap();
    permit(&mut lock, "Reset").await.unwrap().check().unwrap();
    drop(lock);
    let held = clear(&b, &view, &operation).await;
    assert!(matches!(held, Err(AcquireError::Held { .. })));
    let seen = store.record().unwrap();
    let cleared = clear_abandoned(&b.manager, &b.store, &view, &seen, &operation, true).await;
    assert_eq!((cleared, store.holder()), (Ok(()), None));
}

#[tokio::test(start_paused = true)]
async fn lock_held_in_this_process_is_not_cleared() {
    let store = MemoryStore::new();
    let a = Agent::new("pod-a", &store);
    let lock = a.acquire(&removal("cp-1")).await.unwrap();
    assert!(matches!(
        clear(&a, &ScriptedView::default(), &removal("cp-1")).await,
        Err(AcquireError::Held { .. })
    ));
    assert!(!lock.is_lost() && store.holder().is_some());
}

/// The call's intent was deleted with its object, so the other agent's renewals are the only sign
/// that the call may still be in flight.
#[tokio::test(start_paused = true)]
async fn clearing_waits_for_an_agent_with_a_possible_call_in_flight() {
    let store = MemoryStore::new();
    let (a, b) = (Agent::new("pod-a", &store), Agent::new("pod-b", &store));
    let mut lock = a.acquire(&removal("cp-1")).await.unwrap();
    let sending = permit(&mut lock, "Reset").await.unwrap().begin().unwrap();
    for _ in 0..10 {
        pass(60).await;
        assert!(matches!(
            clear(&b, &ScriptedView::default(), &removal("cp-1")).await,
            Err(AcquireError::Held { .. })
        ));
    }
    assert_eq!(sending.finish(), None);
    drop(lock);
    pass(300).await;
    clear(&b, &ScriptedView::default(), &removal("cp-1"))
        .await
        .unwrap();
    assert_eq!(
        store.record().unwrap().step_of(&removal("cp-1")),
        None,
        "its step goes with it"
    );
}

#[tokio::test(start_paused = true)]
async fn same_pod_and_handed_over_locks_are_cleared_immediately() {
    for hand_over in [false, true] {
        let store = MemoryStore::new();
        let a = Agent::new("pod-a", &store);
        let mut lock = a.acquire(&removal("cp-1")).await.unwrap();
        permit(&mut lock, "Reset").await.unwrap().check().unwrap();
        let who = if hand_over {
            lock.hand_over().await.unwrap();
            Agent::new("pod-b", &store)
        } else {
            drop(lock);
            Agent::new("pod-a", &store)
        };
        clear(&who, &ScriptedView::default(), &removal("cp-1"))
            .await
            .unwrap();
        assert_eq!(store.holder(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn lease_changed_since_the_read_is_not_cleared() {
    let store = MemoryStore::new();
    let (a, b) = (Agent::new("pod-a", &store), Agent::new("pod-b", &store));
    drop(a.acquire(&removal("cp-1")).await.unwrap());
    let seen = store.record().unwrap();
    store.edit(|record| record.renew_time = Some("later".into()));
    let late = clear_abandoned(
        &b.manager,
        &store,
        &ScriptedView::default(),
        &seen,
        &removal("cp-1"),
        false,
    )
    .await;
    assert_eq!(late, Err(AcquireError::Store(LeaseError::Conflict)));
    assert!(held_by(&b.acquire(&removal("cp-2")).await).is_some());
    assert_eq!(
        b.manager.expires_in(&ichor_lock::LeaseStore::key(&store)),
        Some(secs(300))
    );
}
