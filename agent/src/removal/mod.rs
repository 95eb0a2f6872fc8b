//! Removes a machine: drains its Node, removes its etcd member, wipes it and deletes the Node.

pub(crate) mod checks;
mod data;
pub mod drain_step;
pub mod facts;
pub mod gather;
pub mod history;
mod identity;
#[cfg(feature = "lying-etcd-rule")]
mod lie;
mod members;
pub mod next;
pub mod perform;
pub mod send;
mod settle;
#[cfg(test)]
mod tests;
pub(crate) mod waiting;

pub use gather::Key;

use crate::context::Context;
use crate::operation::{Outcome, PassError, engine};

/// Runs passes of one machine's removal until it has to wait for something.
pub async fn run(ctx: &Context, key: &Key) -> Result<Outcome, PassError> {
    engine::run(ctx, &send::Removal(key)).await
}
