//! Explains a failed write: missing permission, unavailable admission or an unknown outcome.

use ichor_api::names;
use ichor_text::shell::Command;

use super::words::words;
use crate::client::access;
use crate::client::session::Session;
use crate::plan::write::Action;
use crate::ui::error::Error;

/// Explains `error`, which writing or deleting `name` for `action` returned.
pub async fn told(session: &Session, error: Error, action: Action, name: &str) -> Error {
    if error.is_unknown_outcome() && error.rule().is_none() {
        Error::failed(format!(
            "{error}. {} {name} may or may not have been {}; no pull request was opened",
            action.kind(),
            words(action).written
        ))
        .note(retry_advice(session, action, name))
    } else {
        denial(session, error, action, name).await
    }
}

/// The next step after a write whose outcome is unknown.
pub(super) fn retry_advice(session: &Session, action: Action, name: &str) -> String {
    let get = Command::new("kubectl get").object(words(action).short, name);
    format!(
        "You can safely run the command again. To check the current state:\n  {}{}",
        get.words("-o yaml"),
        session.here()
    )
}

/// Returns the API server's message if it rejected a patch's content, or `None` if the failure has
/// another cause.
pub fn content_refused(error: &Error) -> Option<String> {
    let status = error.status()?;
    let judged = status.code == 422 || matches!(error.rule(), Some("patch" | "target"));
    judged.then(|| status.message.clone())
}

/// Returns the webhook's message if the write was denied because Git manages the object.
pub fn gate_said(error: &Error) -> Option<&str> {
    let status = error.status()?;
    (error.rule() == Some("tracked")).then_some(&status.message)
}

async fn denial(session: &Session, error: Error, action: Action, name: &str) -> Error {
    match (error.rule(), error.status()) {
        (Some("tracked"), Some(status)) if status.code == 403 => {
            let review = access::override_of(session, action.resource(), name);
            let actor = access::actor(session).await;
            let grant = access::grant(&review, &[review.verb], &actor, &session.given);
            Error::refused(format!("{}\n{grant}", status.message))
        }
        (Some(_), Some(status)) if status.code == 503 => Error::failed(format!(
                "{} {name} was not changed: {}",
                action.kind(),
                status.message
            )).note(format!(
                "Your permissions are not the cause. Try again, or check the agent logs:\n  kubectl logs deployment/ichor-agent{}",
                session.given.named(names::AGENT_NAMESPACE)
            )),
        _ => access::explained(session, error).await,
    }
}
