//! The user volumes that do not survive a wipe of the system partitions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::TalosMachine;

/// A user volume that a wipe destroys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WipedVolume {
    /// The name of the volume in the machine configuration.
    pub name: String,
    /// Why the wipe destroys the volume.
    pub cause: WipeCause,
}

/// `Directory`: the volume is a directory on EPHEMERAL. `LockedToState`: all its encryption keys depend on STATE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs, reason = "a CRD cannot describe single values")]
pub enum WipeCause {
    Directory,
    LockedToState,
    /// A value of a newer release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl WipeCause {
    /// Describes such a volume.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Directory => "a directory volume on EPHEMERAL",
            Self::LockedToState => "a volume whose encryption keys are all locked to STATE",
            Self::Unknown => "a volume that the wipe destroys",
        }
    }
}

impl WipedVolume {
    /// A volume, with its name cut to a safe length.
    pub fn new(name: &str, cause: WipeCause) -> Self {
        Self {
            name: crate::common::one_line(name, 64),
            cause,
        }
    }
}

impl TalosMachine {
    /// The value of `status.wipedVolumes`.
    pub fn wiped_volumes(&self) -> Option<&[WipedVolume]> {
        self.status.as_ref()?.wiped_volumes.as_deref()
    }

    /// The value of `status.directories`.
    pub fn directories(&self) -> Option<&[String]> {
        self.status.as_ref()?.directories.as_deref()
    }
}
