//! Warns of an annotation that takes effect only with the value `true`, and has another value.

use ichor_api::names;

const SWITCHES: [&str; 12] = [
    names::ACCEPT_CLOSED_PORT,
    names::ACCEPT_REJOIN,
    names::ALLOW_DELETE,
    names::ALLOW_LAST_WORKER,
    names::CANCEL_REMOVAL,
    names::JOIN_AGAIN,
    names::MAY_BE_OFF,
    names::ONLY_PENDING,
    names::PAUSE,
    names::SKIP_RESET,
    names::SKIP_STORAGE_WAIT,
    names::WAIT_FOR_STORAGE,
];

/// `newly_set` returns the value of an annotation, unless the object already had that value.
pub fn warnings<'v>(newly_set: impl Fn(&str) -> Option<&'v str>) -> Vec<String> {
    let is_unclear =
        |key: &&str| newly_set(key).is_some_and(|value| !["true", "false"].contains(&value));
    let unclear = SWITCHES.into_iter().filter(is_unclear);
    let warning = |key| format!("{key} has no effect, because its value is not exactly \"true\"");
    unclear.map(warning).collect()
}
