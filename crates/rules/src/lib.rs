//! The safety rules that the webhook, the agent and the plugin share.
//!
//! Rules are pure functions. The quorum rule accepts only a count from [`mod@count`], which takes the
//! result of a direct read, so a cached number cannot reach it.

pub mod availability;
pub mod belonging;
pub mod count;
pub mod credentials;
pub mod deletion;
pub mod disruption;
pub mod drain;
pub mod drivers;
pub mod etcd;
pub mod evacuation;
mod evaluate;
pub mod membership;
pub mod mode;
pub mod nodes;
pub mod owners;
pub mod peers;
pub mod pod_network;
pub mod roles;
pub mod split;
pub mod taken_back;
#[cfg(test)]
pub(crate) mod testing;
pub mod transition;
pub mod unique;
pub mod verdict;
pub mod workers;

pub use count::ApprovedControlPlanes;
pub use evaluate::{Company, Facts, evaluate};
pub use verdict::{Check, Rule, Verdict};
