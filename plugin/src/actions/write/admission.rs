//! Asks the admission webhook who manages an object, for users who lack permission to read the
//! Argo CD and Flux objects themselves.

use ichor_gitops::tracking::{CannotTell, Tracking, TrackingDecision};
use serde_json::{Value, json};

use super::failure;
use crate::client::access;
use crate::client::session::Session;
use crate::plan::write::Action;
use crate::ui::error::Error;

/// Set only in a dry run, so never stored. Admission does not check a write that changes nothing.
const ASKED: &str = "ichor.maesh.dev/asked-at-admission";

/// Determines whether Git manages the object when `why` prevents reading that directly, by sending
/// a harmless write through admission as a server dry run. Callers with `override` are always
/// admitted, so the dry run would prove nothing and is skipped for them.
/// Fails if the caller has no permission to write the object.
pub async fn asked(
    session: &Session,
    action: Action,
    name: &str,
    object: &Value,
    why: CannotTell,
) -> Result<TrackingDecision, Error> {
    let review = access::override_of(session, action.resource(), name);
    if !matches!(access::may(session, &review).await, Ok(false)) {
        // The advice to add --override would not help.
        access::refuse_if_denied(session, &review, action.write_verbs()).await?;
        return Ok(TrackingDecision::CannotTell(why));
    }
    let api = super::api(session, action);
    let patch = json!({"metadata": {
        "uid": object["metadata"]["uid"],
        "annotations": {ASKED: "true"},
    }});
    let Err(error) = session.probing().patch(&api, name, &patch).await else {
        return Ok(TrackingDecision::Known(Tracking::NotTracked));
    };
    let cause = match failure::gate_said(&error) {
        Some(said) => format!(
            "{}. Opening a pull request requires the ClusterRole ichor-gitops-reader. A dry run of a direct change was rejected: {said}",
            why.cause
        ),
        None if error.is_forbidden() => return Err(access::explained(session, error).await),
        None => why.cause,
    };
    Ok(TrackingDecision::CannotTell(CannotTell { cause, ..why }))
}
