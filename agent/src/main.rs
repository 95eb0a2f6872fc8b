//! The entry point of `ichor-agent`: sets up logging, TLS and the runtime.

use clap::Parser;
use ichor_agent::restore::restore;
use ichor_agent::run::{Args, Command, publish_ca, run};

fn main() -> std::process::ExitCode {
    let args = Args::parse();
    // A restore prints its progress for a person instead.
    let level = if matches!(args.command, Command::Restore(_)) {
        "off"
    } else {
        "info"
    };
    let filter = tracing_subscriber::EnvFilter::try_from_env("ICHOR_LOG")
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new(level));
    tracing_subscriber::fmt()
        .json()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .init();
    if rustls::crypto::ring::default_provider()
        .install_default()
        .is_err()
    {
        tracing::error!("failed to set up TLS: another crypto provider is already installed");
        return std::process::ExitCode::FAILURE;
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        // Unoptimized builds can exceed the default of 2 MiB. Unused stack pages take no memory.
        .thread_stack_size(8 << 20)
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!(error = %error, "failed to start the async runtime");
            return std::process::ExitCode::FAILURE;
        }
    };
    let ended = match args.command {
        Command::Run(args) => runtime.block_on(run(*args)),
        Command::PublishCa(args) => runtime.block_on(publish_ca(args)),
        Command::Restore(args) => return runtime.block_on(restore(*args)),
    };
    // Exit without waiting for stuck tasks.
    runtime.shutdown_background();
    match ended {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(
                error = ichor_agent::errors::chain(&error),
                "agent exited with an error"
            );
            std::process::ExitCode::FAILURE
        }
    }
}
