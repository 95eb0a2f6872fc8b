//! The safety rules of a rotation.

use super::machines::Unavailable;
use crate::workstation::error::Error;

#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "the condition Observing is not True, so the agent could change machines too. Set Observe mode in Git or with this command, and wait for the condition: {0}"
    )]
    NotObserving(String),
    #[error(
        "the Talos Node {0} has no TalosMachine, and would be left with the previous CA. Declare its machine, or delete the Node if the machine is gone"
    )]
    UndeclaredNode(String),
    #[error(
        "no control plane with the CA's key is declared. To list the machines: kubectl ichor status"
    )]
    NoControlPlane,
    #[error("a rotation needs every machine, and {0} is not ready: {1}")]
    Unavailable(String, Unavailable),
    #[error(
        "{0} has a CA that is not part of this rotation. If another rotation is incomplete, continue it with its --state. Otherwise, remove the other entries of machine.acceptedCAs with talosctl"
    )]
    ForeignAuthority(String),
    #[error(
        "machine.ca or machine.acceptedCAs of {0} cannot be edited, because it uses a YAML alias or has an unexpected type or field"
    )]
    Uneditable(String),
    #[error(
        "--offline {0} does not name a TalosMachine that is unreachable. Check the name, or omit the flag"
    )]
    NotOffline(String),
    #[error(
        "--finish, --revert and --offline need a rotation that has started. Check the directory given by --state"
    )]
    NotStarted,
    #[error(
        "the state directory has files that the rotation would replace. Choose an empty one with --state"
    )]
    Occupied,
    #[error(
        "the rotation in this directory has ended, and every machine {0}. To start another, choose a new directory with --state"
    )]
    Ended(&'static str),
    #[error("{0} has already begun, and cannot be interrupted. Run the command again with {0}")]
    Committed(&'static str),
    #[error("not every machine uses the new CA yet. Run the command again without --finish")]
    TooEarly,
    #[error(
        "your certificate from the previous CA expires within an hour or has expired, so you could be locked out. Before a rotation, renew your talosconfig. During one, continue without --revert"
    )]
    Expiring,
    #[error(
        "the agent's talosconfig is not from the new CA alone, so the agent would lose access. To see the commands that update it, run the command again without --finish"
    )]
    AgentOutdated,
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.into())
    }
}
