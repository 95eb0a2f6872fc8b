//! The safety rules that the webhook, the agent and the plugin share.
//!
//! Rules are pure functions. Only [`reader`], [`connect`], [`event`] and the functions that take a
//! [`DirectReader`] perform I/O. The quorum rule accepts only a count from [`mod@count`], so a cached
//! number cannot reach it.

pub mod belonging;
pub mod connect;
pub mod count;
pub mod credentials;
pub mod deletion;
pub mod disruption;
pub mod drain;
pub mod etcd;
pub mod event;
pub mod local_data;
pub mod membership;
pub mod owners;
pub mod reader;
pub mod shell;
pub mod taken_back;
#[cfg(test)]
pub(crate) mod testing;
pub mod text;
pub mod transition;
pub mod unique;
pub mod verdict;
pub mod workers;

pub use count::{ApprovedControlPlanes, count_approved};
pub use reader::DirectReader;
pub use verdict::{Check, Rule, Verdict};
