//! Cancels a removal whose reset operation was deleted.

use ichor_api::{TalosMachine, TalosOperation, names};
use kube::ResourceExt as _;
use kube::api::Patch;
use serde_json::json;

use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::requests::{api_of, patch_params};

/// Sets the annotation that cancels the removal. Fails for a later object with the same name.
pub(crate) async fn cancel(ctx: &Context, machine: &TalosMachine) -> Result<(), PassError> {
    let api = api_of(&ctx.client, machine);
    let patch = Patch::Merge(json!({"metadata": {
        "uid": machine.uid(),
        "annotations": {names::CANCEL_REMOVAL: "true"},
    }}));
    api.patch(&machine.name_any(), &patch_params(), &patch)
        .await?;
    Ok(())
}

/// Whether the removal still has to be canceled because its operation was deleted. The operation's
/// controller may not have run yet, and never runs if the operation's finalizer was removed.
pub(super) async fn is_withdrawn(ctx: &Context, machine: &TalosMachine) -> Result<bool, PassError> {
    let can_cancel = !machine.is_past_leave() && !machine.consents(names::CANCEL_REMOVAL);
    let Some(reset) = machine.reset().filter(|_| can_cancel) else {
        return Ok(false);
    };
    let namespace = machine.namespace().unwrap_or_default();
    let operation: Option<TalosOperation> = ctx.reader.get(&namespace, &reset.operation).await?;
    Ok(operation.is_none_or(|o| o.is_being_deleted() || o.phase().is_over()))
}
