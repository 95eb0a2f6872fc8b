//! Formats errors for people.

use std::error::Error;

use kube::core::Status;

use crate::reader::api_cause;

/// Formats `error` and its causes, without repeating a cause that is already included. The text of
/// a `kube::Error` contains a debug dump of the response, which is replaced by its message.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let mut part = cause.to_string();
        if let Some(status) = cause.downcast_ref::<Box<Status>>() {
            let response = kube::Error::Api(status.clone());
            let dump = response.to_string();
            part = api_cause(&response);
            if text.contains(&part) {
                text = text.replace(&format!(": {dump}"), "");
            }
            text = text
                .replace(&dump, &part)
                .replace(&format!("{status:?}"), &part);
        }
        if !text.contains(&part) {
            text = format!("{text}: {part}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reader::ReadError;

    #[test]
    fn the_api_servers_message_appears_once_and_without_a_dump() {
        let response = || {
            kube::Error::Api(
                Status::failure("staged cause", "Forbidden")
                    .with_code(403)
                    .into(),
            )
        };
        let read = ReadError::Api {
            what: "Node worker-1".into(),
            source: Box::new(response()),
        };
        assert_eq!(chain(&response()), "staged cause (403 Forbidden)");
        assert_eq!(chain(&read), read.to_string());
        assert_eq!(chain(&read).matches("staged cause").count(), 1);
    }
}
