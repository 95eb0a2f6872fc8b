//! Talos, Kubernetes and etcd versions.

use std::str::FromStr;

use derive_more::Display;
use serde::{Serialize, Serializer};

/// A complete version. It is parsed with or without a leading `v`, and printed with one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
#[display("v{_0}")]
pub struct Version(semver::Version);

/// A major and a minor number, such as `1.14`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
#[display("{_0}.{_1}")]
pub struct Minor(pub u64, pub u64);

/// Text that is not a complete version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a complete version, such as v1.14.1")]
pub struct InvalidVersion(String);

impl Version {
    /// The major and minor numbers.
    pub fn minor(&self) -> Minor {
        Minor(self.0.major, self.0.minor)
    }
}

impl Minor {
    /// The following minor version.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0, self.1.saturating_add(1))
    }
}

impl FromStr for Version {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<Self, InvalidVersion> {
        let mut version = semver::Version::parse(text.strip_prefix('v').unwrap_or(text))
            .map_err(|_| InvalidVersion(text.to_owned()))?;
        version.build = semver::BuildMetadata::EMPTY;
        Ok(Self(version))
    }
}

impl Serialize for Version {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
