//! Options for test beds that run the current or the previous release.

use ichor_bed::bed::BedOptions;
use ichor_test_env::compatibility::fixture;
use ichor_test_env::compatibility::previous::directory;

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
