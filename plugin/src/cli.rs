//! Parses the command line.

pub mod completions;
mod formats;
pub mod help;
#[cfg(test)]
mod tests;

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::error::ErrorKind;
use clap::{ArgAction, Args, FromArgMatches as _, Parser};

use crate::args::complete;
use crate::args::write::WriteFlags;
use crate::client::flags::ConnectionFlags;
use crate::client::session::DryRun;
use crate::commands::Command;
use crate::commands::workstation::Task;
use crate::ui::format::Output;

/// How results are shown.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct OutputFlags {
    /// Output format
    #[arg(short, long, global = true, value_name = "FORMAT")]
    pub output: Option<Output>,
    /// Log verbosity. Level 6 or higher logs each request to stderr
    #[arg(
        short,
        long = "v",
        global = true,
        value_name = "LEVEL",
        default_value_t = 0
    )]
    pub verbosity: u8,
}

/// Manage Talos Linux machines without losing etcd quorum or data.
///
/// The plugin itself uses only the Kubernetes API, with your permissions. The state of Talos and etcd
/// comes from the status that the Ichor agent last reported.
#[derive(Parser, Debug)]
#[command(
    name = "kubectl-ichor",
    bin_name = "kubectl ichor",
    version,
    subcommand_required = true,
    arg_required_else_help = true,
    mut_args = complete::connection_flag,
    after_help = "Exit codes: 0 success, 1 error, 2 invalid usage, 3 refused by a safety rule or RBAC, 4 blocked or needs attention."
)]
pub struct Cli {
    /// Connection flags.
    #[command(flatten)]
    pub connection: ConnectionFlags,
    /// Output flags.
    #[command(flatten)]
    pub output: OutputFlags,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
    /// The mode of a command that writes. `None` for any other command.
    #[arg(skip)]
    pub dry_run: Option<DryRun>,
    /// Whether a command that writes has `--yes`.
    #[arg(skip)]
    pub yes: bool,
    /// Whether a command that writes has `--override`, or is a subcommand of `override`.
    #[arg(skip)]
    pub overridden: bool,
    /// Whether a command that writes has `--watch`.
    #[arg(skip)]
    pub watch: bool,
    /// The command as typed, such as `backup list`.
    #[arg(skip)]
    pub name: String,
    /// The words after a command of `ichor-agent`, which only that program parses.
    #[arg(skip)]
    pub unparsed: Vec<OsString>,
}

/// Parses a command line.
///
/// # Errors
/// If the command line is invalid or requests help.
pub fn parsed(command: clap::Command, mut args: Vec<OsString>) -> Result<Cli, clap::Error> {
    let unparsed = end_of_task(&command, &args).map_or_else(Vec::new, |end| args.split_off(end));
    let plain = command.clone().try_get_matches_from(&args);
    let matches = match plain {
        // kubectl accepts `--watch=true` and `--watch=false` for every boolean flag, and users and
        // scripts rely on that. Accept values only on a retry, so that help does not show them.
        Err(error) if error.kind() == ErrorKind::TooManyValues => {
            switches_with_values(command).try_get_matches_from(&args)
        }
        plain => plain,
    };
    let matches = matches?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    cli.unparsed = unparsed;
    let path = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    let (names, levels): (Vec<_>, Vec<_>) = path.unzip();
    cli.name = names.join(" ");
    if let Some(leaf) = levels.last()
        && matches!(leaf.try_contains_id("dry_run"), Ok(true))
    {
        let flags = WriteFlags::from_arg_matches(leaf)?;
        let is_set = |flag| matches!(leaf.try_get_one(flag), Ok(Some(&true)));
        (cli.dry_run, cli.yes) = (Some(flags.dry_run), flags.yes);
        cli.overridden = is_set("override_") || names[0] == "override";
        cli.watch = is_set("watch");
    }
    Ok(cli)
}

/// The position after a command of `ichor-agent`. The same word can also be a name or a flag's value.
fn end_of_task(command: &clap::Command, args: &[OsString]) -> Option<usize> {
    (1..args.len()).find_map(|at| {
        let task = Task::ALL.into_iter().find(|task| args[at] == task.name())?;
        let matches = switches_with_values(command.clone()).try_get_matches_from(&args[..=at]);
        (matches.ok()?.subcommand_name() == Some(task.name())).then_some(at + 1)
    })
}

/// The word after `--dry-run`, if that word looks like a mode. As in kubectl, it is read as a name.
pub(crate) fn separate_mode<'a>(command: &clap::Command, args: &'a [OsString]) -> Option<&'a str> {
    let args = &args[..end_of_task(command, args).unwrap_or(args.len())];
    let words = args.windows(2).filter(|pair| pair[0] == "--dry-run");
    let mut words = words.filter_map(|pair| pair[1].to_str());
    words.find(|word| ["client", "server", "none"].contains(word))
}

fn switches_with_values(command: clap::Command) -> clap::Command {
    let switch = |arg: clap::Arg| match arg.get_action() {
        ArgAction::SetTrue => arg
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .default_value("false"),
        _ => arg,
    };
    command
        .mut_args(switch)
        .mut_subcommands(switches_with_values)
}

/// Returns the program name for usage lines, which depends on whether the program was run directly
/// or through kubectl. kubectl starts plugins by their full path.
pub fn called_as(argv0: &Path, env: &crate::ui::io::Env) -> &'static str {
    const DIRECT: &str = "kubectl-ichor";
    let is_direct = |path: &str| Path::new(path).file_stem() == Some(OsStr::new(DIRECT));
    // A shell passes the name as typed, and sets `_` to the program that it started.
    let typed = argv0.components().count() == 1;
    let by_shell = env.get("_").is_some_and(is_direct);
    if typed || by_shell {
        DIRECT
    } else {
        "kubectl ichor"
    }
}
