//! Why an upgrade cannot start.

use ichor_api::TalosMachine;
use ichor_api::common::{MESSAGE, one_line};
use ichor_api::conditions::UpgradeReason;
use ichor_text::printable;
use ichor_text::shell::Command;
use serde::{Serialize, Serializer};

use crate::InvalidVersion;
use crate::running::name;

/// A cause that prevents an upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[error("{message}")]
pub struct Blocker {
    /// The condition reason.
    #[serde(serialize_with = "reason")]
    pub reason: UpgradeReason,
    /// The cause, followed by its fix.
    pub message: String,
}

impl Blocker {
    /// `message` may quote what a machine reported.
    pub fn new(reason: UpgradeReason, message: impl AsRef<str>) -> Self {
        let message = one_line(&printable(message.as_ref()), MESSAGE);
        Self { reason, message }
    }

    pub(crate) fn unknown(machine: &TalosMachine, fact: &str) -> Self {
        let why = Command::new("kubectl ichor why")
            .arg(name(machine))
            .namespace(machine.metadata.namespace.as_deref().unwrap_or_default());
        Self::new(
            UpgradeReason::MachineUnknown,
            format!(
                "{} has not reported {fact}. If this lasts, repair or remove the machine. For details: {why}",
                name(machine)
            ),
        )
    }
}

impl From<InvalidVersion> for Blocker {
    fn from(error: InvalidVersion) -> Self {
        Self::new(UpgradeReason::UnknownVersion, error.to_string())
    }
}

fn reason<S: Serializer>(
    reason: &impl std::fmt::Display,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_str(reason)
}
