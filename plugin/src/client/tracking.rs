//! Finds whether Argo CD or Flux manages an object.

use ichor_api::TalosMachine;
use ichor_gitops::tracking::{ARGOCD_NAMESPACE, Subject, TrackingDecision, track};

use crate::client::session::Session;

/// The variable that overrides [`ARGOCD_NAMESPACE`] for Argo CD's ConfigMaps, as in the webhook.
pub const ARGOCD_VARIABLE: &str = "ICHOR_ARGOCD_NAMESPACE";

/// Whether Argo CD or Flux would recreate the TalosMachine.
pub async fn is_in_git(session: &Session, machine: &TalosMachine) -> bool {
    let argocd = session.env.get(ARGOCD_VARIABLE).unwrap_or(ARGOCD_NAMESPACE);
    let tracked = track(&session.reader(), &Subject::of(machine), argocd).await;
    matches!(tracked, TrackingDecision::Known(by) if by.is_managed())
}
