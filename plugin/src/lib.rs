//! The `kubectl ichor` plugin.
//!
//! It uses only the Kubernetes API, with the caller's permissions, and reads the state of Talos
//! and etcd from the status that the agent writes. [`run`] is the entry point: it takes the
//! arguments, environment and streams, and returns the exit code.

mod actions;
mod args;
pub mod cli;
mod client;
mod commands;
mod git;
mod plan;
#[cfg(test)]
mod testing;
mod ui;
mod view;
mod watch;

use std::ffi::{OsStr, OsString};
use std::path::Path;

use crate::cli::{Cli, completions};
use crate::client::session::Session;
use crate::client::{access, kubeconfig};
use crate::commands::{Command, completion};
use crate::ui::error::{Error, exit};
use crate::ui::io::{Env, Io};
use crate::ui::output;

/// The items that integration tests and the simulation use.
#[doc(hidden)]
pub mod internal {
    pub use crate::actions::gated::{Batch, run_until};
    pub use crate::actions::write::Call;
    pub use crate::client::flags::{ConnectionFlags, Timeout};
    pub use crate::client::session::Session;
    pub use crate::client::{kubeconfig, percent};
    pub use crate::commands::doctor::checks::shipped;
    pub use crate::git::source::{Origin, Source};
    pub use crate::plan::write;
    pub use crate::ui::error::Error;
    pub use crate::ui::io::{Env, Io, Size};
}

/// Runs the program. `args` is the command line, starting with the program's name.
pub fn run(args: Vec<OsString>, env: &Env, io: &mut Io<'_>) -> u8 {
    io.colour = io.has_escapes && env.get("NO_COLOR").is_none() && env.get("TERM") != Some("dumb");
    let program = args.first().cloned().unwrap_or_default();
    // kubectl runs this program under a second name to get completions.
    if Path::new(&program).file_stem() == Some(OsStr::new(completion::COMPLETER)) {
        return completions::answer_kubectl(args.get(1..).unwrap_or_default(), env, io);
    }
    // clap would take a global flag after `__complete`, such as `-n`, out of the typed words.
    if args.get(1).is_some_and(|word| word == "__complete") {
        return completions::answer_kubectl(&args[2..], env, io);
    }
    if let Some(code) = completions::answer_shell(&args, env, io) {
        return code;
    }
    let command = cli::help::command().bin_name(cli::called_as(Path::new(&program), env));
    if let Some(word) = cli::separate_mode(&command, &args) {
        io.note(&format!(
            "Warning: {word} is read as a name. To select that mode, use --dry-run={word}."
        ));
    }
    let mut cli = match cli::parsed(command, args) {
        Ok(cli) => cli,
        Err(error) => return usage(&error, io),
    };
    cli.connection.drop_empty();
    let code = execute(&cli, env, io).unwrap_or_else(|error| io.fail(&error));
    let Some(lost) = io.lost() else { return code };
    let lost = format!(
        "error: failed to write to stdout: {lost}. Any changes that the command made to the cluster remain in effect."
    );
    io.note(&lost);
    exit::ERROR
}

/// Prints clap's output: help and version go to stdout, and everything else is a usage error.
fn usage(error: &clap::Error, io: &mut Io<'_>) -> u8 {
    if let Some(text) = cli::help::elsewhere(error) {
        io.note(text);
        return exit::USAGE;
    }
    let (rendered, colour) = (error.render(), io.colour);
    let text = |is_terminal: bool| {
        if colour && is_terminal {
            rendered.ansi().to_string()
        } else {
            rendered.to_string()
        }
    };
    if error.use_stderr() {
        io.note(text(io.err_is_terminal).trim_end());
        exit::USAGE
    } else {
        io.out(&text(io.out_is_terminal));
        exit::DONE
    }
}

fn execute(cli: &Cli, env: &Env, io: &mut Io<'_>) -> Result<u8, Error> {
    if let Command::Complete { words } = &cli.command {
        return Ok(completions::answer_kubectl(words, env, io));
    }
    select_format(cli, io)?;
    if let Command::Options = cli.command {
        io.out(&cli::help::options());
        return Ok(exit::DONE);
    }
    if let Command::Workstation(task) = cli.command {
        return Err(commands::workstation::run(
            task,
            &cli.connection,
            &cli.unparsed,
            env,
        ));
    }
    // One thread is enough, because commands mostly wait for responses.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Error::failed(format!("failed to start the async runtime: {error}")))?;
    let code = runtime.block_on(perform(cli, env, io));
    // Do not wait for a running credential plugin or DNS lookup.
    runtime.shutdown_background();
    code
}

fn select_format(cli: &Cli, io: &mut Io<'_>) -> Result<(), Error> {
    io.select_format(cli.output.output, cli.dry_run.is_some());
    io.require_format(cli.command.formats(), &cli.name)
}

/// Connects only if the command needs the cluster.
async fn perform(cli: &Cli, env: &Env, io: &mut Io<'_>) -> Result<u8, Error> {
    let namespace = cli.connection.namespace.as_deref();
    if let Some(result) = cli.command.run_offline(namespace, env, io).await {
        return result;
    }
    let resolved = kubeconfig::resolve(&cli.connection, env, io.in_is_terminal).await?;
    let timeout = cli.connection.request_timeout.unwrap_or_default();
    let session = Session::connect(resolved, timeout, cli.output.verbosity)?;
    dispatch(cli, session, env, io).await
}

/// Runs a command that uses the cluster, and returns its exit code.
pub async fn dispatch(
    cli: &Cli,
    mut session: Session,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    select_format(cli, io)?;
    (session.env, session.yes) = (env.clone(), cli.yes);
    (session.overridden, session.watch) = (cli.overridden, cli.watch);
    session.given = crate::client::flags::given(&cli.connection, &session.namespace);
    (session.dry_run, session.writes) = (cli.dry_run.unwrap_or_default(), cli.dry_run.is_some());
    io.here = session.here();
    session.interactive = io.is_interactive();
    session.report_to(io);
    let outcome = match cli.command.run(&session, io).await {
        Err(error) => {
            output::blocked(io, &error);
            Err(access::explained(&session, error).await)
        }
        done => done,
    };
    io.print_notes();
    outcome
}
