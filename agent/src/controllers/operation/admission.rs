//! Holds a new operation until the webhook has recorded who created it.
//!
//! While Ichor is being upgraded, an older pod can admit an operation without knowing its rules.
//! Only the agent's account can write status, so a record there proves that the rules were applied.
//! Without the record, an operation that requires the verb `override` fails after a minute with `NotActedOn`.

use std::time::Duration;

use ichor_api::TalosOperation;

use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::time::{elapsed, stamp};
use crate::status::write;

/// How long the webhook has to write `status.admission`, once the API server accepts writes.
const WAIT: Duration = Duration::from_secs(60);
/// How long an operation that needs no proof waits for the name of its user.
const SHORT_WAIT: Duration = Duration::from_secs(5);

pub(super) enum Verdict {
    Run,
    Wait(Duration),
    Decline(&'static str),
}

pub(super) async fn check(ctx: &Context, operation: &TalosOperation) -> Result<Verdict, PassError> {
    // A phase means that a leader has accepted the operation, perhaps one of an earlier release.
    let status = operation.status.as_ref();
    if status.is_some_and(|status| status.admission.is_some() || status.phase.is_some())
        || is_from_agent(operation)
    {
        return Ok(Verdict::Run);
    }
    let created = operation.metadata.creation_timestamp.as_ref();
    let age = created.map_or(Duration::MAX, elapsed);
    if age < SHORT_WAIT && !operation.is_being_deleted() {
        return Ok(Verdict::Wait(SHORT_WAIT.saturating_sub(age)));
    }
    if !operation.spec.is_privileged() {
        return Ok(Verdict::Run);
    }
    if is_overdue(operation) || operation.is_being_deleted() {
        return Ok(Verdict::Decline(
            "the operation was not run, because it requires the RBAC verb override and has no admission record: an older agent pod admitted it, or the webhook was interrupted. Create a new operation when all agent pods run this release",
        ));
    }
    let message = "waiting for the webhook to record who requested the operation";
    write(&ctx.client, operation, |s| {
        message.clone_into(&mut s.message);
        s.blocked_since.get_or_insert_with(stamp);
    })
    .await?;
    Ok(Verdict::Wait(SHORT_WAIT))
}

/// Whether the webhook has had its time. An outage stops its writes too, so the wait counts from the
/// agent's first write, which sets `status.blockedSince`.
pub(in crate::controllers) fn is_overdue(operation: &TalosOperation) -> bool {
    let since = operation
        .status
        .as_ref()
        .and_then(|s| s.blocked_since.as_ref());
    since.map(elapsed) >= Some(WAIT)
}

/// Only the admission policy protects the annotation, so it covers only what the agent creates.
fn is_from_agent(operation: &TalosOperation) -> bool {
    let upgrade = operation.spec.upgrade.as_ref();
    operation.is_automatic()
        && (!operation.spec.is_privileged() || upgrade.is_some_and(|u| u.image.is_empty()))
}
