//! Formats error chains and classifies API server errors.

use std::error::Error;

use ichor_talos::CallError;

/// Formats `error` and its causes, without repeating a cause that is already included.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let client = cause.downcast_ref::<Box<kube::Error>>().map(AsRef::as_ref);
        let response = client
            .or(cause.downcast_ref())
            .filter(|e| matches!(e, kube::Error::Api(_)));
        let cause_text = cause.to_string();
        let short = response.map_or_else(|| cause_text.clone(), ichor_k8s::reader::api_cause);
        if !text.contains(&cause_text) && !text.contains(&short) {
            text.push_str(": ");
            text.push_str(&short);
        }
        if response.is_some() {
            break;
        }
    }
    text
}

/// Whether the API server refused a write because the object has changed.
pub fn is_conflict(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.is_conflict())
}

/// Whether the API server reported that the object does not exist.
pub fn is_not_found(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.is_not_found())
}

/// Removes quoted machine configuration, which may contain keys, from a Talos error.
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
        why[..at.unwrap_or(why.len())].to_owned()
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

#[cfg(test)]
mod tests {
    use ichor_k8s::reader::ReadError;
    use kube::core::Status;

    #[test]
    fn the_api_servers_message_appears_once() {
        let status = Status::failure("staged cause", "Forbidden").with_code(403);
        let message = super::chain(&ReadError::Api {
            what: "Node worker-1".into(),
            source: Box::new(kube::Error::Api(status.into())),
        });
        assert_eq!(message.matches("staged cause").count(), 1, "{message}");
    }
}
