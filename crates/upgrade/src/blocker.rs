//! Describes why an upgrade cannot start.

use ichor_api::TalosMachine;
use ichor_api::common::{MESSAGE, one_line};
use ichor_api::conditions::UpgradeReason;
use ichor_api::obstacle::Obstacle;
use ichor_api::reason::Reason;
use ichor_text::printable;
use ichor_text::shell::Command;

use crate::InvalidVersion;
use crate::running::name;

/// `message` has the cause and its fix, and may quote what a machine reported.
pub fn obstacle(reason: impl Into<Reason>, message: impl AsRef<str>) -> Obstacle {
    Obstacle::new(reason, one_line(&printable(message.as_ref()), MESSAGE))
}

pub(crate) fn unreported(machine: &TalosMachine, fact: &str) -> Obstacle {
    let why = Command::new("kubectl ichor why")
        .arg(name(machine))
        .namespace(machine.metadata.namespace.as_deref().unwrap_or_default());
    obstacle(
        UpgradeReason::MachineUnknown,
        format!(
            "{} has not reported {fact}. If this lasts, repair or remove the machine. For details: {why}",
            name(machine)
        ),
    )
}

impl From<InvalidVersion> for Obstacle {
    fn from(error: InvalidVersion) -> Self {
        obstacle(UpgradeReason::UnknownVersion, error.to_string())
    }
}
