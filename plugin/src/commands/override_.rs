//! Dispatches the subcommands of `kubectl ichor override`.

mod check;
mod list;
mod machines;
pub(super) mod rows;

use crate::cli::{GatedArgs, OverrideAction};
use crate::commands::{approve, remove, update_patch, upgrade};
use crate::error::Error;
use crate::io::Io;
use crate::session::Session;
use crate::write::plan::Action;

/// Runs `override`.
pub async fn run(session: &Session, action: &OverrideAction, io: &mut Io<'_>) -> Result<u8, Error> {
    let (action, write) = match action {
        OverrideAction::Approve(write) => (Action::Approve, write),
        OverrideAction::Reject(write) => (Action::Reject, write),
        OverrideAction::UpdatePatch(write) => {
            return Box::pin(update_patch::run(session, write, true, io)).await;
        }
        OverrideAction::DeletePatch(write) => {
            let args = write.gated(true);
            let action = Action::DeletePatch;
            return Box::pin(approve::run(session, action, &args, io)).await;
        }
        OverrideAction::Remove(write) => {
            return Box::pin(remove::run(session, write, true, io)).await;
        }
        OverrideAction::Upgrade(write) => {
            return Box::pin(upgrade::run(session, write, true, io)).await;
        }
        OverrideAction::Check { object } => {
            return Box::pin(check::run(session, object.as_ref(), io)).await;
        }
        OverrideAction::List { all_namespaces } => {
            return Box::pin(list::run(session, *all_namespaces, io)).await;
        }
    };
    let args = GatedArgs {
        write: write.clone(),
        override_: true,
        ..GatedArgs::default()
    };
    Box::pin(approve::run(session, action, &args, io)).await
}
