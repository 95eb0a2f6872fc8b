//! Helpers for the tests of interrupted restores.

pub fn points() -> impl Iterator<Item = &'static str> {
    ichor_failpoint::points(&[ichor_failpoint::Procedure::Restore]).into_iter()
}

/// A request whose outcome is unknown may be repeated, but only on the same machine.
pub fn assert_only_cp_1_was_bootstrapped(calls: &[String]) {
    let first = calls
        .iter()
        .position(|call| call.starts_with("Bootstrap"))
        .unwrap();
    assert!(
        calls[first..].iter().all(|call| call == "Bootstrap cp-1"),
        "{calls:?}"
    );
}
