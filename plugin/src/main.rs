//! The `kubectl-ichor` binary, which passes the process's arguments and streams to the library.

use std::process::ExitCode;

use kubectl_ichor::internal::{Env, Io};

fn main() -> ExitCode {
    // This fails only if a provider is already installed, in which case that one is used.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let args = std::env::args_os().collect();
    ExitCode::from(kubectl_ichor::run(
        args,
        &Env::from_process(),
        &mut Io::from_process(),
    ))
}
