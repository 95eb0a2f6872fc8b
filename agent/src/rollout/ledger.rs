//! Serializes the status writes of a rollout, so that its machines do not conflict with each other.

use ichor_api::TalosOperation;
use ichor_api::operation::TalosOperationStatus;
use ichor_fleet::requests;
use kube::ResourceExt as _;

use super::state::OperationState;
use crate::runtime::context::Context;
use crate::runtime::requests::api_of;
use crate::status::write;

/// Applies `change` to the latest status. Fails with a conflict if a user's request or the pause has
/// changed since `seen` was read, or if `is_valid` rejects the latest object.
pub async fn update(
    ctx: &Context,
    state: &OperationState,
    seen: &TalosOperation,
    is_valid: impl FnOnce(&TalosOperation) -> bool,
    change: impl FnOnce(&mut TalosOperationStatus),
) -> kube::Result<TalosOperation> {
    let _turn = state.writing.lock().await;
    let latest = api_of(&ctx.client, seen).get(&seen.name_any()).await?;
    let is_unchanged = latest.uid() == seen.uid()
        && latest.annotations() == seen.annotations()
        && latest.is_being_deleted() == seen.is_being_deleted()
        && requests::hold(&latest) == requests::hold(seen)
        && !latest.phase().is_over();
    if !is_unchanged || !is_valid(&latest) {
        let conflict = kube::core::Status::failure("the operation has changed", "Conflict");
        return Err(kube::Error::Api(Box::new(conflict.with_code(409))));
    }
    write(&ctx.client, &latest, change).await
}
