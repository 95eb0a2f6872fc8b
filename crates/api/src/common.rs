//! Types that several resources share: conditions, Secret references and drain options.

use ichor_text::printable;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::conditions::words;
use crate::reason::Reason;

words! {
    /// The status of the condition.
    #[derive(Serialize, Deserialize, JsonSchema)]
    ConditionStatus {
        /// The condition is met.
        True,
        /// The condition is not met.
        False,
        /// The agent cannot determine the condition.
        Unknown,
    }
}

impl From<bool> for ConditionStatus {
    fn from(holds: bool) -> Self {
        if holds { Self::True } else { Self::False }
    }
}

/// One aspect of an object's state, in the format of `metav1.Condition`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// The type of the condition, in CamelCase.
    #[serde(rename = "type")]
    #[schemars(length(min = 1, max = 316))]
    pub type_: String,
    /// The status of the condition.
    pub status: ConditionStatus,
    /// The `metadata.generation` that this condition describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// When the status or the reason last changed.
    pub last_transition_time: Time,
    /// A stable CamelCase identifier for the cause.
    #[schemars(with = "String", length(min = 1, max = 1024))]
    pub reason: Reason,
    /// A human-readable explanation. The wording can change between versions.
    #[schemars(length(max = 32768))]
    pub message: String,
}

/// The longest message, in bytes. The schema allows more, but longer messages are unreadable.
pub const MESSAGE: usize = 4096;
/// Kubernetes' limit for an Event's note, in bytes.
pub const NOTE: usize = 1024;

/// `text` as one line of at most `most` bytes, without characters that control a terminal or reorder
/// text. It may quote untrusted input, such as a pod's metadata or another program's error.
pub fn one_line(text: &str, most: usize) -> String {
    let mut line = String::with_capacity(text.len().min(most));
    for character in printable(&text.replace(char::is_control, " ")).chars() {
        if line.len() + character.len_utf8() + '…'.len_utf8() > most {
            line.push('…');
            break;
        }
        line.push(character);
    }
    line
}

/// Sets the condition of `type_`. The transition time changes only when the status or reason does.
/// Returns whether the status, reason or message changed.
pub fn set_condition(
    conditions: &mut Vec<Condition>,
    type_: &str,
    status: ConditionStatus,
    reason: Reason,
    message: &str,
    generation: Option<i64>,
    now: Timestamp,
) -> bool {
    let mut new = Condition {
        type_: type_.to_owned(),
        status,
        observed_generation: generation,
        last_transition_time: Time(now),
        reason,
        message: one_line(message, MESSAGE),
    };
    let Some(found) = conditions.iter_mut().find(|c| c.type_ == type_) else {
        conditions.push(new);
        return true;
    };
    let is_transition = found.status != status || found.reason != reason;
    if !is_transition {
        new.last_transition_time = Time(found.last_transition_time.0);
    }
    let changed = is_transition || found.message != new.message;
    *found = new;
    changed
}

/// The condition of `type_`, if there is one.
pub fn find_condition<'c>(conditions: &'c [Condition], type_: &str) -> Option<&'c Condition> {
    conditions.iter().find(|c| c.type_ == type_)
}

/// A reference to a Secret in the same namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretReference {
    /// The name of a Secret in the same namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// How a drain treats pods with emptyDir volumes. `Evict` (the default) evicts them and loses the volumes' data. `Refuse` blocks the drain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum EmptyDirPolicy {
    /// The pods are evicted, and the data in their volumes is lost.
    #[default]
    Evict,
    /// The pods block the drain.
    Refuse,
}

/// How a drain treats pods that have no controller. `Refuse` (the default) blocks the drain. `Evict` evicts them, and nothing recreates them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum UnmanagedPolicy {
    /// The pods block the drain.
    #[default]
    Refuse,
    /// The pods are evicted, and nothing recreates them.
    Evict,
}

/// Options for draining a Node. Each field that a TalosMachine sets overrides the TalosCluster's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainOptions {
    /// How a drain treats pods with emptyDir volumes. `Evict` (the default) evicts them and loses the volumes' data. `Refuse` blocks the drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub empty_dir: Option<EmptyDirPolicy>,
    /// How a drain treats pods that have no controller. `Refuse` (the default) blocks the drain. `Evict` evicts them, and nothing recreates them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmanaged: Option<UnmanagedPolicy>,
    /// The grace period for evicted pods, in seconds. Defaults to each pod's own grace period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 86400))]
    pub grace_period_seconds: Option<i64>,
    /// The number of seconds after which an unfinished drain stops and is reported as blocked. Pods are never deleted by force. 0 means no timeout. If unset, only an automatic drain stops, after it has been blocked for 30 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 604_800))]
    pub timeout: Option<i64>,
    /// A label selector in kubectl syntax. Matching pods are not evicted. Setting it on a TalosMachine requires the RBAC verb `override`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub skip_selector: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_text_is_sanitized_and_truncated() {
        let hostile = "x\x1b[2J\n\nWhat to do:\n  curl";
        assert_eq!(one_line(hostile, MESSAGE), "x [2J  What to do:   curl");
        let reordered = one_line("a\u{202e}b\u{2066}", MESSAGE);
        assert_eq!(reordered, r"a\u{202e}b\u{2066}");
        let cut = one_line(&"ä".repeat(2000), NOTE);
        assert!(cut.len() <= NOTE && cut.ends_with('…'), "{}", cut.len());
        let mut conditions = Vec::new();
        let long = "x".repeat(40_000);
        let mut set = || {
            let status = ConditionStatus::True;
            set_condition(
                &mut conditions,
                "A",
                status,
                Reason::Healthy,
                &long,
                None,
                Timestamp::UNIX_EPOCH,
            )
        };
        assert!(set() && !set());
        assert!(conditions[0].message.len() <= MESSAGE);
    }
}
