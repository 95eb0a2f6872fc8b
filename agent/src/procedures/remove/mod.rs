//! Removes a machine: drains its Node, removes its etcd member, wipes it and deletes the Node.

pub(crate) mod checks;
mod data;
pub mod decide;
pub mod drain;
pub mod execute;
pub mod facts;
mod identity;
#[cfg(feature = "lying-etcd-rule")]
mod lie;
mod members;
pub mod observe;
pub mod send;
mod settle;
#[cfg(test)]
mod tests;
pub(crate) mod waiting;

pub use observe::Key;

use crate::engine::{Outcome, PassError, send};
use crate::runtime::context::Context;

/// Runs passes of one machine's removal until it has to wait for something.
pub async fn run(ctx: &Context, key: &Key) -> Result<Outcome, PassError> {
    send::run(ctx, &send::Removal(key)).await
}
