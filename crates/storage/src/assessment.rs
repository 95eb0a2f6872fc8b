//! The answer of the wipe check for one volume.

use serde::Serialize;

/// What a wipe of the machine means for a volume. The worst answer sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Answer {
    /// The machine may hold the last copy.
    Lost,
    /// Ichor does not know where the data is.
    NotChecked,
    /// The data is known to be elsewhere.
    Safe,
}

/// A volume and its answer. The texts are not yet escaped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Assessment {
    /// The claim, CephCluster, DiskPool or user volume.
    pub name: String,
    /// The answer.
    pub verdict: Answer,
    /// The other Nodes that are known to have a copy.
    pub other_copies: Vec<String>,
    /// The reason for the answer.
    pub message: String,
}

impl Assessment {
    pub(crate) fn new(name: &str, verdict: Answer, message: impl Into<String>) -> Self {
        Self {
            name: name.to_owned(),
            verdict,
            other_copies: Vec::new(),
            message: message.into(),
        }
    }

    /// A volume with a copy on each of `nodes`.
    pub(crate) fn on(name: &str, nodes: Vec<String>) -> Self {
        let message = format!("stored on {}", nodes.join(", "));
        Self {
            other_copies: nodes,
            ..Self::new(name, Answer::Safe, message)
        }
    }
}
