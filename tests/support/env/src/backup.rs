//! Helpers for the tests of backups.

pub mod rules;
pub mod store;

use serde_json::Value;

use crate::TestEnv;

/// Due once when it is set, and not again during a test.
pub fn yearly() -> String {
    let past = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(24);
    past.strftime("0 0 1 %-m *").to_string()
}

pub async fn plugin(env: &TestEnv, words: &str, code: i32) -> Value {
    let line = format!("ichor {words} -o json");
    let ran = env.kubectl(&line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(ran.code, code, "{}{}", ran.stdout, ran.stderr);
    serde_json::from_str(&ran.stdout).unwrap()
}
