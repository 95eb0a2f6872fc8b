//! Options for test beds that run the current or the previous release.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use ichor_bed::assets::own_program;
use ichor_bed::bed::BedOptions;
use ichor_test_env::compatibility::fixture;
use ichor_test_env::compatibility::previous::{build, directory};

/// Options for the current agent, with which no step times out on a busy host.
pub fn current() -> BedOptions {
    let mut options = ichor_test_env::options();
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
    if fixture::is_capturing(ichor_test_env::compatibility::previous::RELEASE) {
        installed()
    } else {
        current()
    }
}

/// A script, by name, that runs the agent of the release that a test has last selected.
pub struct Launcher(pub &'static str);

impl Launcher {
    fn path(&self, extension: &str) -> PathBuf {
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{}-agent.{extension}", self.0))
    }

    /// Options for the current manifests, with the agent of `release` at first.
    pub fn options(&self, release: &str) -> BedOptions {
        // The bed may run a copy of the launcher, so the choice is in a separate file.
        let (script, choice) = (self.path("sh"), self.path("path"));
        let text = format!("#!/bin/sh\nexec \"$(cat '{}')\" \"$@\"\n", choice.display());
        std::fs::write(&script, text).unwrap();
        std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).unwrap();
        self.select_release(release);
        BedOptions {
            agent_program: Some(script),
            ..current()
        }
    }

    pub fn select_release(&self, release: &str) {
        self.select(&build(release).join("ichor-agent"));
    }

    pub async fn select_current(&self) {
        let agent = own_program("ichor-agent", "ICHOR_AGENT", |line| eprintln!("{line}"));
        self.select(&agent.await.unwrap());
    }

    fn select(&self, agent: &Path) {
        std::fs::write(self.path("path"), agent.to_str().unwrap()).unwrap();
    }
}
