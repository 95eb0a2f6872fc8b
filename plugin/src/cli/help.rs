//! Lays out the help: commands grouped by task, and examples before flags.

use std::fmt::Write as _;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, CommandFactory as _};

use super::Cli;
use crate::commands::workstation::Task;

/// The columns that help uses at most.
const WIDTH: usize = 80;

/// Every visible command, under its heading.
const GROUPS: &[(&str, &[&str])] = &[
    ("Get started", &["init", "doctor", "export"]),
    (
        "Inspect and troubleshoot",
        &["status", "why", "plan", "drain", "history", "report"],
    ),
    (
        "Add and remove machines",
        &["add", "approve", "reject", "replace", "remove", "reset"],
    ),
    (
        "Change the software",
        &["upgrade", "undo", "rollback", "extensions", "config"],
    ),
    (
        "Maintain the cluster",
        &[
            "reboot",
            "shutdown",
            "backup",
            "restore",
            "defrag",
            "rotate-ca",
        ],
    ),
    ("Control a change", &["start", "pause", "resume", "cancel"]),
    ("Work with Git", &["check", "where", "override"]),
    ("Other commands", &["options", "completion", "version"]),
];

const ROOT: &str =
    "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}Options:\n{options}{after-help}";
/// A command's `before_help` holds its description, and its `after_help` its examples.
const EXAMPLES_FIRST: &str = "{before-help}{usage-heading} {usage}{after-help}\n\n{all-args}";
const GLOBAL_FLAGS: &str = "\n\nFor -n, -o and the connection flags: kubectl ichor options";

/// The command line with its help layout.
pub fn command() -> Command {
    let root = Cli::command();
    let groups = groups(&root);
    brief(root)
        .max_term_width(WIDTH)
        .help_template(ROOT)
        .before_help(groups)
}

/// The output of `options`.
pub fn options() -> String {
    let flags = Cli::command()
        .max_term_width(WIDTH)
        .disable_help_flag(true)
        .disable_version_flag(true);
    let template = "Every command accepts these flags, after the plugin name:\n\n{options}";
    flags.help_template(template).render_help().to_string()
}

/// Leaves the details to the reference: help has two paragraphs of a command, and one of a flag.
fn brief(command: Command) -> Command {
    let about = command.get_long_about().or(command.get_about());
    let about = about.map(ToString::to_string).unwrap_or_default();
    let paragraphs: Vec<_> = about.split("\n\n").take(2).collect();
    let flag = |flag: clap::Arg| {
        let is_hidden = flag.is_hide_set() || flag.is_global_set();
        flag.long_help(None).hide(is_hidden)
    };
    // The later arguments of these commands go to another program.
    let is_task = Task::ALL.map(Task::name).contains(&command.get_name());
    let footer = if is_task { "" } else { GLOBAL_FLAGS };
    command
        .before_help(paragraphs.join("\n\n"))
        .long_about(None)
        .help_template(format!("{EXAMPLES_FIRST}{footer}"))
        .mut_args(flag)
        .mut_subcommands(brief)
}

/// clap has only one heading for all subcommands.
fn groups(root: &Command) -> String {
    let mut text = String::new();
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "{heading}:");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string);
            let (name, about) = (command.get_name(), about.unwrap_or_default());
            let _ = writeln!(text, "  {name:<12}{about}");
        }
        text.push('\n');
    }
    text + "To see a command's examples and flags, add --help to it."
}

/// Replaces the error for `backup restore`. clap would not suggest a command from another level.
pub fn elsewhere(error: &clap::Error) -> Option<&'static str> {
    let name = error.get(ContextKind::InvalidSubcommand)?;
    (error.kind() == ErrorKind::InvalidSubcommand && *name == ContextValue::String("restore".into())).then_some(
        "error: restore is a separate command, because it works while the API server is down.\nTo list its flags:\n  kubectl ichor restore --help",
    )
}
