//! Dispatches the subcommands of `kubectl ichor override`.

mod check;
mod list;
mod machines;
pub(super) mod rows;

use crate::cli::{GatedArgs, Output, OverrideAction};
use crate::commands::{approve, remove, update_patch, upgrade};
use crate::error::Error;
use crate::io::{Env, Io};
use crate::session::Session;
use crate::write::plan::Action;

/// Runs `override`.
pub async fn run(
    session: &Session,
    action: &OverrideAction,
    output: Option<Output>,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (action, write) = match action {
        OverrideAction::Approve(write) => (Action::Approve, write),
        OverrideAction::Reject(write) => (Action::Reject, write),
        OverrideAction::UpdatePatch(write) => {
            return Box::pin(update_patch::run(session, write, true, output, env, io)).await;
        }
        OverrideAction::DeletePatch(write) => {
            let args = write.gated(true);
            let action = Action::DeletePatch;
            return Box::pin(approve::run(session, action, &args, output, env, io)).await;
        }
        OverrideAction::Remove(write) => {
            return Box::pin(remove::run(session, write, true, output, env, io)).await;
        }
        OverrideAction::Upgrade(write) => {
            return Box::pin(upgrade::run(session, write, true, output, env, io)).await;
        }
        OverrideAction::Check { object } => {
            return Box::pin(check::run(session, object.as_ref(), output, env, io)).await;
        }
        OverrideAction::List { all_namespaces } => {
            return Box::pin(list::run(session, *all_namespaces, output, env, io)).await;
        }
    };
    let args = GatedArgs {
        start: false,
        write: write.clone(),
        override_: true,
        replace_member: false,
        now: false,
    };
    Box::pin(approve::run(session, action, &args, output, env, io)).await
}
