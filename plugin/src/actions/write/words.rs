//! The command names and result words of each action.

use crate::plan::write::Action;

/// The wording of messages for one action.
#[derive(Clone, Copy, Debug)]
pub struct Words {
    /// The command's name.
    pub command: &'static str,
    /// The resource's short name.
    pub short: &'static str,
    /// As in `talosmachine "m1" approved`.
    pub done: &'static str,
    /// The wording for an object that already has the change.
    pub already: &'static str,
    /// As in "the object was changed".
    pub written: &'static str,
}

/// The words for `action`.
pub fn words(action: Action) -> Words {
    let (command, done, already) = match action {
        Action::Approve => ("approve", "approved", "is already approved"),
        Action::Reject => ("reject", "rejected", "is already rejected"),
        Action::UpdatePatch => ("update-patch", "updated", "unchanged"),
        Action::Upgrade => ("upgrade", "updated", "unchanged"),
        Action::Extensions => ("extensions", "updated", "unchanged"),
        Action::Pause => ("pause", "paused", "is already paused"),
        Action::Resume => ("resume", "resumed", "is not paused"),
        Action::DeletePatch => ("delete-patch", "deleted", "is already being deleted"),
        Action::DeleteMachine => ("remove", "is being removed", "is already being removed"),
    };
    let short = match action.resource() {
        "talosmachines" => "tm",
        "talosclusters" => "tcl",
        _ => "tcp",
    };
    let written = if is_deletion(action) {
        "deleted"
    } else {
        "changed"
    };
    Words {
        command,
        short,
        done,
        already,
        written,
    }
}

/// Whether `action` deletes its object.
pub fn is_deletion(action: Action) -> bool {
    matches!(action, Action::DeletePatch | Action::DeleteMachine)
}
