//! Helpers for the tests that join and replace machines.

use ichor_api::TalosMachine;
use ichor_api::conditions::{JOINING, READY};

use crate::TestEnv;

/// Waits for the unapproved spare's certificate fingerprint.
pub async fn fingerprint(env: &TestEnv) -> String {
    let seen = |m: &TalosMachine| {
        let status = m.status.as_ref().and_then(|s| s.maintenance.as_ref());
        status
            .map(|shown| shown.fingerprint.clone())
            .ok_or_else(|| "not seen".to_owned())
    };
    env.until_machine(&env.spare, "be seen in maintenance mode", seen)
        .await
}

pub async fn until_healthy(env: &TestEnv) {
    env.until_machine(&env.spare, "be well", |m| {
        let ready = m.condition(READY).map(|c| c.reason);
        let done =
            ready == Some(ichor_api::reason::Reason::Healthy) && m.condition(JOINING).is_none();
        done.then_some(()).ok_or_else(|| format!("{:?}", m.status))
    })
    .await;
}

pub fn given(env: &TestEnv) -> usize {
    let calls = env.calls_of("ApplyConfiguration").into_iter();
    calls.filter(|call| call.code == "OK").count()
}

/// Asserts that `first` was called before `second`, and each exactly once.
pub fn in_order(env: &TestEnv, first: &str, second: &str) {
    let calls = env.changing_calls();
    let at = |call: &str| {
        let at: Vec<usize> = (0..calls.len()).filter(|at| calls[*at] == call).collect();
        assert_eq!(at.len(), 1, "{call}: {calls:?}");
        at[0]
    };
    assert!(at(first) < at(second), "{calls:?}");
}
