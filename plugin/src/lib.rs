//! The `kubectl ichor` plugin.
//!
//! It uses only the Kubernetes API, with the caller's permissions, and reads the state of Talos
//! and etcd from the status that the agent writes. [`run`] is the entry point: it takes the
//! arguments, environment and streams, and returns the exit code.

pub mod access;
mod changes;
pub mod cli;
pub mod commands;
pub mod error;
pub mod factory;
pub mod follow;
pub mod format;
pub mod hold;
pub(crate) mod interrupt;
pub mod io;
pub mod kubeconfig;
#[cfg(test)]
mod layers;
mod objects;
pub mod output;
pub mod percent;
pub mod plan;
pub mod propose;
pub mod proxy;
pub mod resources;
pub mod session;
pub mod start;
pub mod table;
mod target;
#[cfg(test)]
pub(crate) mod testing;
pub mod view;
pub mod write;

use std::ffi::OsString;
use std::path::Path;

use ichor_api::operation::{NodeAction, RebootMode};

use crate::cli::{Cli, Command, ConfigAction, DrainAction, Kind, Mode, Named, PlanAction};
use crate::commands::operate::{self, Selection};
use crate::commands::{
    add, approve, completion, config, doctor, drain, export, history, import, init, operation,
    override_, pause, plan as plan_command, removal, remove, render, replace, report, resume,
    rollback, status, update_patch, version, where_, why,
};
use crate::error::{Error, exit};
use crate::io::{Env, Io};
use crate::session::Session;
use crate::write::plan::Action;

/// Runs the program. `args` is the command line, starting with the program's name.
pub fn run(args: Vec<OsString>, env: &Env, io: &mut Io<'_>) -> u8 {
    io.colour = env.get("NO_COLOR").is_none() && env.get("TERM") != Some("dumb");
    let program = args.first().cloned().unwrap_or_default();
    let stem = Path::new(&program)
        .file_stem()
        .map(|stem| stem.to_string_lossy().into_owned())
        .unwrap_or_default();
    // kubectl runs this program under a second name to get completions.
    if stem == completion::COMPLETER {
        return completion::answer_kubectl(args.get(1..).unwrap_or_default(), env, io);
    }
    // clap would take a global flag after `__complete`, such as `-n`, out of the typed words.
    if args.get(1).is_some_and(|word| word == "__complete") {
        return completion::answer_kubectl(&args[2..], env, io);
    }
    if let Some(code) = completion::answer_shell(&args, env, io) {
        return code;
    }
    let command = cli::help::command().bin_name(cli::called_as(Path::new(&program), env));
    let cli = match cli::parsed(command, args) {
        Ok(mut cli) => {
            cli.connection.drop_empty();
            cli
        }
        Err(error) => return usage(&error, io),
    };
    let code = match execute(&cli, env, io) {
        Ok(code) => code,
        Err(error) => {
            if !matches!(error, Error::Interrupted) {
                io.note(&error.render());
            }
            error.exit_code()
        }
    };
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
        io.note(&text);
        return exit::USAGE;
    }
    let text = error.render();
    let coloured = io.colour
        && if error.use_stderr() {
            io.err_is_terminal
        } else {
            io.out_is_terminal
        };
    let text = if coloured {
        text.ansi().to_string()
    } else {
        text.to_string()
    };
    if error.use_stderr() {
        io.note(text.trim_end());
        exit::USAGE
    } else {
        io.out(&text);
        exit::DONE
    }
}

fn execute(cli: &Cli, env: &Env, io: &mut Io<'_>) -> Result<u8, Error> {
    let output = cli.output.output;
    io.output = output;
    io.lines_to_stderr = output.is_some_and(|form| output::DOCUMENTS.contains(&form));
    match &cli.command {
        Command::Completion(args) => {
            output::only(output, &[], "completion")?;
            return completion::run(args, io);
        }
        Command::Complete { words } => {
            // Here -o is part of the line that is being completed.
            io.lines_to_stderr = false;
            return Ok(completion::answer_kubectl(words, env, io));
        }
        Command::Config {
            action: ConfigAction::Import(args),
        } => return import::run(args, env, io),
        Command::Config {
            action: ConfigAction::Render(args),
        } => return render::run(args, env, io),
        Command::Config {
            action: ConfigAction::CleanBase(args),
        } => return config::clean_base::run(args, io),
        Command::Version(args) if args.client => return version::client_only(io),
        _ => {}
    }
    // One thread is enough, because commands mostly wait for responses.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Error::failed(format!("failed to start the async runtime: {error}")))?;
    let code = runtime.block_on(connected(cli, env, io));
    // Do not wait for a running credential plugin or DNS lookup.
    runtime.shutdown_background();
    code
}

async fn connected(cli: &Cli, env: &Env, io: &mut Io<'_>) -> Result<u8, Error> {
    let resolved = kubeconfig::resolve(&cli.connection, env, io.in_is_terminal).await?;
    let timeout = cli.connection.request_timeout.unwrap_or_default();
    let session = Session::connect(resolved, timeout, cli.output.verbosity)?;
    dispatch(cli, session, env, io).await
}

/// Creates the future in a frame of its own. Unoptimized code would otherwise reserve stack space
/// for the futures of all commands together.
fn boxed<F>(create: impl FnOnce() -> F) -> std::pin::Pin<Box<F>> {
    Box::pin(create())
}

/// Runs a command that uses the cluster, and returns its exit code.
pub async fn dispatch(
    cli: &Cli,
    mut session: Session,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    (io.output, session.env) = (cli.output.output, env.clone());
    session.given = crate::format::given(&cli.connection, &session.namespace);
    let outcome = match &cli.command {
        Command::Init(args) => {
            let namespace = cli.connection.namespace.as_deref();
            boxed(|| init::run(&session, args, namespace, io)).await
        }
        Command::Doctor { timeout } => {
            boxed(|| doctor::run(&session, timeout.0.unwrap_or_default(), io)).await
        }
        Command::Backup { action } => boxed(|| commands::backup::run(&session, action, io)).await,
        Command::Status(args) => match &args.name {
            Some(Named {
                name,
                kind: Some(Kind::Operation),
            }) => boxed(|| operation::status(&session, name, args.watch, io)).await,
            _ => boxed(|| status::run(&session, args, io)).await,
        },
        Command::Report(args) => boxed(|| report::run(&session, args, io)).await,
        Command::Add(args) => boxed(|| add::run(&session, args, io)).await,
        Command::Reset(args) => boxed(|| remove::reset::run(&session, args, io)).await,
        Command::Rollback(args) => boxed(|| rollback::run(&session, args, io)).await,
        Command::Start(args) => boxed(|| commands::start::run(&session, args, io)).await,
        Command::Cancel(args) => boxed(|| commands::cancel::run(&session, args, io)).await,
        Command::Why {
            machine,
            all_namespaces,
        } => {
            let machine = machine.as_ref();
            let explained = boxed(|| why::run(&session, machine, *all_namespaces, io));
            explained.await.map_err(why::suggest_restore)
        }
        Command::Plan { action, machine } => {
            let default = PlanAction::Remove {
                machine: machine.clone().unwrap_or_default(),
            };
            let action = action.as_ref().unwrap_or(&default);
            boxed(|| plan_command::run(&session, action, io)).await
        }
        Command::Remove(args) if args.cancel => {
            boxed(|| remove::cancel(&session, &args.write, io)).await
        }
        Command::Remove(args) => {
            let (write, overridden) = (&args.write, args.override_);
            boxed(|| remove::run(&session, write, overridden, io)).await
        }
        Command::Replace(args) => boxed(|| replace::run(&session, args, io)).await,
        Command::Reboot {
            selection,
            mode,
            how,
        } => {
            let (selection, action) = (Selection::new(selection)?, NodeAction::Reboot);
            let mode = (*mode == Mode::Powercycle).then_some(RebootMode::PowerCycle);
            boxed(|| operate::run(&session, selection, *how, action, mode, io)).await
        }
        Command::Shutdown { machine, how } => {
            let selection = Selection::Names(std::slice::from_ref(machine));
            let action = NodeAction::Shutdown;
            boxed(|| operate::run(&session, selection, *how, action, None, io)).await
        }
        Command::Upgrade(args) => {
            boxed(|| commands::upgrade::run(&session, &args.write, args.override_, io)).await
        }
        Command::Extensions { action } => {
            boxed(|| commands::extensions::run(&session, action, io)).await
        }
        Command::Pause(args) => boxed(|| pause::run(&session, args, io)).await,
        Command::Resume(args) => boxed(|| resume::run(&session, args, io)).await,
        Command::Approve(args) => {
            let action = Action::Approve;
            let args = &cli::GatedArgs {
                replace_member: args.replace_member,
                ..args.gated.clone()
            };
            boxed(|| approve::run(&session, action, args, io)).await
        }
        Command::Reject(args) => {
            let action = Action::Reject;
            boxed(|| approve::run(&session, action, args, io)).await
        }
        Command::UpdatePatch(args)
        | Command::Config {
            action: ConfigAction::UpdatePatch(args),
        } => {
            let (write, overridden) = (&args.write, args.override_);
            boxed(|| update_patch::run(&session, write, overridden, io)).await
        }
        Command::DeletePatch(args)
        | Command::Config {
            action: ConfigAction::DeletePatch(args),
        } => {
            let args = args.write.gated(args.override_);
            let action = Action::DeletePatch;
            boxed(|| approve::run(&session, action, &args, io)).await
        }
        Command::Override { action } => boxed(|| override_::run(&session, action, io)).await,
        Command::Where(args) => boxed(|| where_::run(&session, args, io)).await,
        Command::Drain {
            action,
            name,
            watch,
        } => {
            let (name, watch) = match action {
                Some(DrainAction::Status { name, watch }) => (name.as_str(), watch),
                None => (name.as_deref().unwrap_or_default(), watch),
            };
            boxed(|| drain::run(&session, name, *watch, io)).await
        }
        Command::Removal { action } => boxed(|| removal::run(&session, action, io)).await,
        Command::Export { cluster, only } => {
            boxed(|| export::run(&session, cluster.as_deref(), only, io)).await
        }
        Command::History(args) => boxed(|| history::run(&session, args, io)).await,
        Command::Version(_) => version::run(&session, io).await,
        Command::Config {
            action: ConfigAction::Diff { machine },
        } => boxed(|| config::diff(&session, machine.as_deref(), io)).await,
        Command::Config {
            action: ConfigAction::Apply { machine },
        } => boxed(|| config::apply(&session, machine, io)).await,
        Command::Config {
            action: ConfigAction::Plan(args),
        } => boxed(|| config::plan::run(&session, args, io)).await,
        Command::Config {
            action: ConfigAction::Import(_) | ConfigAction::Render(_) | ConfigAction::CleanBase(_),
        }
        | Command::Completion(_)
        | Command::Complete { .. } => Ok(exit::DONE),
    };
    if let Err(error) = &outcome {
        output::blocked(io, error);
    }
    let outcome = match outcome {
        Err(error) => Err(access::explained(&session, error).await),
        done => done,
    };
    session.tell(io);
    outcome
}
