//! Detects a test cluster's secrets in logs, objects and command output.

/// A marker near the start of every Secret in the test bed, where a parse error would quote it.
pub const MARK: &str = "hunter2-in-a-secret";

/// Replaces every key and token in the configurations of simulated machines.
pub const KEY: &str = "c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=";

/// [`MARK`], [`KEY`], a private key in PEM or in base64 of it, and an Ed25519 key without that.
const SECRET: [&str; 5] = [
    MARK,
    KEY,
    "PRIVATE KEY",
    "LS0tLS1CRUdJTiBF",
    "MC4CAQAwBQYDK2VwBCIE",
];

/// The first line of `text` that leaks a secret.
pub fn told(text: &str) -> Option<&str> {
    text.lines()
        .find(|line| SECRET.iter().any(|secret| line.contains(secret)))
}
