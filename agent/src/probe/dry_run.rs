//! Asks a member whether its Talos accepts a configuration. Only Talos knows the rules of a version
//! that is newer than Ichor.

use ichor_api::TalosMachine;
use ichor_talos::{CallError, TalosClient, TalosConfig};

use super::facts::TargetFact;
use super::look;
use crate::runtime::context::Context;

/// The result of a dry run.
pub enum Verdict {
    Accepted,
    /// The error may quote the configuration, so the caller must redact it.
    Rejected(CallError),
    /// The machine could not be asked.
    NotChecked,
}

/// Sends `configuration` to a machine whose identity the caller has verified, and that runs no trial.
pub async fn send(talos: &TalosClient, configuration: &str) -> Verdict {
    match talos.dry_run(configuration).await {
        Ok(()) => Verdict::Accepted,
        Err(error) if error.is_invalid() => Verdict::Rejected(error),
        Err(_) => Verdict::NotChecked,
    }
}

/// Sends `configuration`, which has the cluster's keys, if `member` is the recorded machine and runs no trial.
pub async fn ask(
    ctx: &Context,
    credentials: &TalosConfig,
    member: &TalosMachine,
    configuration: &str,
) -> Verdict {
    let (TargetFact::Answers(answer), Some(talos)) =
        look(ctx, member, Ok(credentials), false).await
    else {
        return Verdict::NotChecked;
    };
    let is_verified = member.has_finalizer() && member.identity().node_id == Some(answer.node_id);
    let is_settled = async || match talos.configurations().await {
        Ok((active, Some(persistent))) => persistent == active,
        // Talos reports a persistent configuration only after the first write since a boot.
        Ok((_, None)) => talos.has_changed().await == Ok(false),
        Err(_) => false,
    };
    if is_verified && is_settled().await {
        send(&talos, configuration).await
    } else {
        Verdict::NotChecked
    }
}
