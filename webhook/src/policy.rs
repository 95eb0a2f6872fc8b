//! Recognizes the writes for which the admission policy requires the RBAC verb `override`.
//!
//! The API server enforces `deploy/base/policy.yaml` before it calls the webhook, so such a write
//! arrives here only if its user has the verb. The webhook's part is to record it.

use ichor_api::operation::OperationPhase;
use ichor_api::{TalosOperation, names};
use serde_json::Value;

use crate::objects::{self, Kind, our_finalizers, text};
use crate::review::{Operation, Request};
use crate::users;

pub(crate) const NEEDS_OVERRIDE: &str = "needs-override";

/// The policy rule that the request overrides.
pub(crate) fn overridden(request: &Request) -> Option<&'static str> {
    let kind = Kind::of_resource(&request.resource.resource)?;
    let old = request.old_object.as_ref().unwrap_or(&Value::Null);
    let resets = |object: &Value| text(object, "/spec/deletionPolicy") == "Reset";
    let new = match request.operation {
        Operation::Create | Operation::Update => request.object.as_ref()?,
        Operation::Delete => {
            let is_checked =
                !objects::is_being_deleted(old) && !users::is_cascade(&request.user_info.username);
            return (is_checked && kind == Kind::Cluster && resets(old)).then_some(NEEDS_OVERRIDE);
        }
        Operation::Other => return None,
    };
    if !our_finalizers(old).is_subset(&our_finalizers(new)) {
        return Some("finalizer-removal");
    }
    let sets = |pointer: &str| !["", text(old, pointer)].contains(&text(new, pointer));
    let annotates = |key: &str| sets(&annotation(key));
    let needs_override = match kind {
        Kind::Machine => {
            names::OVERRIDE_ANNOTATIONS.into_iter().any(annotates)
                || annotates(names::ACCEPT_LOSS)
                || annotates(names::ACCEPT_CLOSED_PORT)
                || sets("/spec/drain/skipSelector")
        }
        Kind::Cluster => (resets(new) && !resets(old)) || annotates(names::RESUME),
        Kind::Operation => skips_broken_machine(request),
        Kind::Patch => false,
    };
    needs_override.then_some(NEEDS_OVERRIDE)
}

/// Whether the update skips a machine that has not recovered from this operation's reboot or upgrade.
fn skips_broken_machine(request: &Request) -> bool {
    let (Ok(old), Ok(new)) = (
        request.stored::<TalosOperation>(),
        request.wanted::<TalosOperation>(),
    ) else {
        return false;
    };
    old.entries().iter().any(|machine| {
        machine.phase != OperationPhase::Complete
            && (machine.boot_id.is_some()
                || machine.retried
                || machine.reason == ichor_api::reason::Reason::ComingBack
                || (old.kubernetes_target().is_some() && machine.started_at.is_some()))
            && new.skips(&machine.name)
            && !old.skips(&machine.name)
    })
}

/// Whether the update only restarts a canceled automatic rollout or held work, or starts patches.
pub(crate) fn only_resumes_rollout(request: &Request) -> bool {
    [
        names::RESUME_ROLLOUT,
        names::RESUME_UPGRADE,
        names::RESUME_MIGRATION,
        names::START,
    ]
    .iter()
    .any(|key| request.changes() == [annotation(key)])
}

/// Whether the update only releases held work. Its token does not belong in Git.
pub(crate) fn only_resumes(request: &Request) -> bool {
    request.changes() == [annotation(names::RESUME)]
}

/// The JSON pointer to an annotation.
pub(crate) fn annotation(key: &str) -> String {
    format!("/metadata/annotations/{}", key.replace('/', "~1"))
}
