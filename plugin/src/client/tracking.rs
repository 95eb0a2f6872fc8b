//! Finds whether Argo CD or Flux manages an object, and prints the commands for its sync.

use ichor_api::TalosMachine;
use ichor_gitops::forecast::{Forecast, Switch};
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

/// Selects the shorter commands of `flux`, if that program is installed and `ICHOR_FLUX` is not `none`.
pub fn shorten(session: &Session, switches: &mut [Switch]) {
    if session.env.get("ICHOR_FLUX") != Some("none") && session.env.program("flux").is_some() {
        switches.iter_mut().for_each(Switch::prefer_flux);
    }
}

/// The `text` of a forecast, with commands that suit the caller's programs and connection.
pub fn notice(session: &Session, forecast: &Forecast, text: fn(&Forecast) -> String) -> String {
    let (mut forecast, flags) = (forecast.clone(), session.given.flags());
    shorten(session, &mut forecast.switches);
    let with_flags = |line: &str| [line, if line.starts_with("  ") { &flags } else { "" }].concat();
    let lines: Vec<_> = text(&forecast).lines().map(with_flags).collect();
    lines.join("\n")
}
