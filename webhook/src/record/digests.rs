//! Records the facts with which the agent later tells whether a sync kept an override.

use ichor_api::names;
use ichor_api::overrides::{FieldDigest, SyncOwner};
use ichor_gitops::overrides::reference;
use ichor_gitops::tracking::TrackingDecision;
use serde_json::Value;

use crate::judge::Judge;
use crate::objects::Kind;
use crate::review::{Operation, Request};
use crate::tracked::joined;

/// Limits the size of the TalosCluster, which keeps 50 records.
const FIELDS: usize = 16;

/// The digests of a write, and the owner of a deleted object.
pub(super) async fn of(
    judge: &Judge,
    kind: Kind,
    request: &Request,
    uid: &str,
) -> (Vec<FieldDigest>, Option<SyncOwner>) {
    let [old, new] = [&request.old_object, &request.object]
        .map(|object| object.as_ref().unwrap_or(&Value::Null));
    let field = |path: &str| FieldDigest::new(uid, path, old, new);
    match request.operation {
        Operation::Update if kind.is_tracked() => {
            let changes = request.changes();
            // The spec comes last.
            let followed = changes.iter().rev().filter(|path| belongs_in_git(path));
            (
                followed.take(FIELDS).map(|path| field(path)).collect(),
                None,
            )
        }
        Operation::Create if request.field_manager() == names::OVERRIDE_FIELD_MANAGER => {
            (vec![field("/metadata/name")], None)
        }
        Operation::Delete if kind.is_tracked() => match joined(judge.ask_tracking(old, None).await)
        {
            TrackingDecision::Known(by) if !by.is_managed() => (Vec::new(), None),
            TrackingDecision::Known(by) => (vec![field("/spec")], reference(&by)),
            TrackingDecision::CannotTell(_) => (vec![field("/spec")], None),
        },
        _ => (Vec::new(), None),
    }
}

/// Excludes the metadata that the agent or kubectl changes by itself.
fn belongs_in_git(path: &str) -> bool {
    match path.strip_prefix("/metadata/annotations/") {
        Some(key) => !key.starts_with(names::GROUP) && !key.starts_with("kubectl.kubernetes.io"),
        None => path.starts_with("/spec/") || path.starts_with("/metadata/labels/"),
    }
}
