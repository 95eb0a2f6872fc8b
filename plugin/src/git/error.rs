//! The reasons why a change was not proposed.

use ichor_text::printable;

/// Why no pull request was opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source cannot be changed by a pull request.
    #[error("{}", printable(.0))]
    Impossible(String),
    /// Everything was rendered, and the object is absent.
    #[error("{}", printable(.0))]
    NotInGit(String),
    /// The object was not found, but part of the source was not rendered.
    #[error("{}", printable(.0))]
    CannotTell(String),
    /// No automatic edit produces exactly the intended change.
    #[error("{} must be edited manually: {}", printable(.file), printable(&.cause.to_string()))]
    Manual {
        /// The file to edit, relative to the repository, or a description of where to find it.
        file: String,
        /// Why Ichor does not edit the file.
        cause: Cause,
    },
    /// The user must fix something first, such as a token.
    #[error("{}", printable(.what))]
    Failed {
        /// What failed.
        what: String,
        /// How to fix it.
        next: String,
    },
    /// The Git host is unreachable, failing or rate limiting. A later attempt can succeed.
    #[error("{}", printable(.what))]
    Unavailable {
        /// What failed.
        what: String,
        /// When to try again.
        next: String,
    },
}

/// Why a file must be edited manually.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// Any edit would invalidate the file's SOPS checksum.
    #[error("the file is encrypted with SOPS")]
    Encrypted,
    /// Flux would substitute part of this field.
    #[error("the old or new value of {0} contains a ${{variable}} that Flux substitutes")]
    Variable(String),
    /// The YAML editor refused.
    #[error("an automatic edit could change other values, for example through a YAML anchor")]
    Formatting,
    /// These objects would change too.
    #[error("the edit would also change {}", .0.join(", "))]
    OtherObjects(Vec<String>),
    /// The patch that sets this field can reach objects that the build does not show.
    #[error("the patch that sets {0} does not select this object by name")]
    BroadPatch(String),
    /// Editing the manifest does not have the intended effect on this field.
    #[error("a Kustomize patch, replacement or transformer overrides or copies {0}")]
    Overridden(String),
    /// Another file still refers to the object or defines it.
    #[error("the file would still refer to the deleted object")]
    StillReferenced,
    /// Git cannot store an empty directory.
    #[error("deleting the last file removes the deployed directory, which makes the sync fail")]
    LastFile,
    /// The name for a new manifest is taken.
    #[error("the file already exists but does not deploy this object")]
    Exists,
    /// The object has no manifest of its own.
    #[error("the object is generated, or its manifest could not be identified")]
    NoManifest,
    /// The second build failed.
    #[error("after the edit, {0}")]
    BuildFails(String),
}

impl Cause {
    pub(super) fn at(self, file: &str) -> Error {
        Error::Manual {
            file: file.to_owned(),
            cause: self,
        }
    }
}

impl Error {
    /// What the user can do next, as a sentence.
    pub fn next(&self) -> &str {
        match self {
            Self::Failed { next, .. } | Self::Unavailable { next, .. } => next,
            _ => "Make the change in Git manually.",
        }
    }

    /// Whether running the command again gives the same answer until the source changes.
    pub fn is_permanent(&self) -> bool {
        !matches!(self, Self::Failed { .. } | Self::Unavailable { .. })
    }

    pub(super) fn unavailable(what: String) -> Self {
        let next = "Run the command again when the Git host is available.".to_owned();
        Self::Unavailable { what, next }
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::Failed {
            what: format!("cannot use the temporary directory for the Git clone: {error}"),
            next: "Set TMPDIR to a writable directory with free space, then run the command again."
                .to_owned(),
        }
    }
}
