//! The programs of the previous release.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use crate::compatibility::fixture;

/// The previous release's commit, and its directory in `tests/releases`.
pub const RELEASE: &str = include_str!("../../../../releases/latest").trim_ascii();

/// The directory with the release's programs and manifests. Builds them on first use.
pub fn directory() -> &'static Path {
    static DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| build(RELEASE));
    &DIRECTORY
}

/// Like [`directory`], for any release.
pub fn build(release: &str) -> PathBuf {
    let mut build = Command::new("bash");
    build.arg(fixture::releases().join("build.sh")).arg(release);
    let output = build.stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "failed to build {release}");
    String::from_utf8(output.stdout).unwrap().trim().into()
}
