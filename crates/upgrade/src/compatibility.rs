//! Which versions work together. `make generate` writes the table from Talos' own library.

use std::sync::LazyLock;

use serde::Deserialize;

use crate::Minor;

/// The oldest Talos that has the upgrade API that Ichor calls.
pub const OLDEST_UPGRADABLE: Minor = Minor(1, 13);

/// An inclusive range of minor versions.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct Range(pub Minor, pub Minor);

/// What one minor version of Talos supports.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Release {
    /// The Talos version.
    pub talos: Minor,
    /// The running Talos versions that its installer accepts.
    pub installs_over: Range,
    /// The supported Kubernetes versions.
    pub kubernetes: Range,
    /// The default etcd version.
    pub etcd: Minor,
}

impl Range {
    /// Whether the range includes `minor`.
    pub fn contains(self, minor: Minor) -> bool {
        (self.0..=self.1).contains(&minor)
    }
}

impl std::fmt::Display for Range {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} to {}", self.0, self.1)
    }
}

/// The known Talos versions, oldest first.
pub fn releases() -> &'static [Release] {
    static TABLE: LazyLock<Vec<Release>> = LazyLock::new(|| {
        let rows = include_str!("compatibility.jsonl").lines();
        rows.filter_map(|row| serde_json::from_str(row).ok())
            .collect()
    });
    &TABLE
}

/// The entry for `talos`, if this release of Ichor knows that version.
pub fn release(talos: Minor) -> Option<&'static Release> {
    releases().iter().find(|release| release.talos == talos)
}

/// The first installer that gives GRUB the image's command line if `machine.install` is absent.
pub const UKI_COMMAND_LINE: Minor = Minor(1, 14);
