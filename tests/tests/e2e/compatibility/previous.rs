//! The programs of the previous release, and test beds that run them.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use ichor_tests::bed::BedOptions;

use super::fixture;
use crate::common;

/// The previous release's commit, and its directory in `tests/releases`.
pub const RELEASE: &str = "2a6af6d";

/// The directory with the release's programs and manifests. Builds them on first use.
pub fn directory() -> &'static Path {
    static DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| {
        let mut build = Command::new("bash");
        build.arg(fixture::releases().join("build.sh")).arg(RELEASE);
        let output = build.stderr(Stdio::inherit()).output().unwrap();
        assert!(output.status.success(), "failed to build {RELEASE}");
        String::from_utf8(output.stdout).unwrap().trim().into()
    });
    &DIRECTORY
}

/// Options for the current agent, with which no step times out on a busy host.
pub fn current() -> BedOptions {
    let mut options = common::options();
    let waits = [
        "--return-wait=5m",
        "--hold-after=20m",
        "--reset-not-started=5m",
        "--install-deadline=45s",
        "--configuration-boot=4m",
    ];
    options.agent_args.extend(waits.map(str::to_owned));
    options
}

/// Options for the previous release's agent and manifests.
pub fn installed() -> BedOptions {
    let overlay = directory().join("deploy/overlays/default-namespace");
    let overlay = shlex::try_quote(overlay.to_str().unwrap()).unwrap();
    BedOptions {
        agent_program: Some(directory().join("ichor-agent")),
        install: Some(format!(
            "kubectl apply --server-side --validate=false -k {overlay}"
        )),
        ..current()
    }
}

/// Options for a test that loads fixtures. Only their capture needs the previous release.
pub fn options() -> BedOptions {
    if fixture::is_capturing() {
        installed()
    } else {
        current()
    }
}
