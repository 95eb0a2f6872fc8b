//! Formats error chains and classifies API server errors.

pub use ichor_k8s::errors::chain;
use ichor_talos::CallError;

/// Whether the API server refused a write because the object has changed.
pub fn is_conflict(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.is_conflict())
}

/// Whether the API server reported that the object does not exist.
pub fn is_not_found(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.is_not_found())
}

/// Removes quoted machine configuration, which may contain keys, from a Talos error, and joins its lines.
pub(crate) fn without_configuration(error: CallError) -> CallError {
    let cut = |why: String| {
        let quoted = [
            "found during decoding",
            "unmarshal errors",
            "construct errors",
            "cannot construct",
            "cannot unmarshal",
            "diff:",
        ];
        let at = quoted.iter().filter_map(|before| why.find(before)).min();
        let words: Vec<_> = why[..at.unwrap_or(why.len())].split_whitespace().collect();
        words.join(" ")
    };
    match error {
        CallError::Refused { code, message } => CallError::Refused {
            code,
            message: cut(message),
        },
        CallError::UnknownOutcome(why) => CallError::UnknownOutcome(cut(why)),
        other => other,
    }
}
