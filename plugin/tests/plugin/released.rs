//! Fails if a released command, alias, flag or flag value is no longer accepted.

use clap::CommandFactory as _;
use clap::error::ErrorKind;
use kubectl_ichor::cli::{Cli, parsed};

#[test]
fn every_released_command_keeps_its_flags() {
    let mut root = Cli::command();
    root.build();
    for line in include_str!("../released-flags.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        let (path, flags) = line.split_once(':').unwrap();
        let command = path.split_whitespace().fold(&root, |parent, name| {
            parent.find_subcommand(name).expect(path)
        });
        let names = command.get_arguments().flat_map(|flag| {
            [
                flag.get_long().map(|long| format!("--{long}")),
                flag.get_short().map(|short| format!("-{short}")),
            ]
        });
        let aliases = command
            .get_arguments()
            .filter_map(clap::Arg::get_all_aliases)
            .flatten();
        let names: Vec<_> = names
            .flatten()
            .chain(aliases.map(|alias| format!("--{alias}")))
            .collect();
        for flag in flags.split_whitespace() {
            assert!(names.iter().any(|name| name == flag), "{path} lost {flag}");
        }
    }
}

#[test]
fn every_released_command_line_still_parses() {
    let lines = include_str!("../released-commands.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let words = std::iter::once("kubectl-ichor").chain(line.split(' '));
        if let Err(error) = parsed(Cli::command(), words.map(Into::into).collect()) {
            let is_output = matches!(
                error.kind(),
                ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
            );
            assert!(is_output, "{line}: {error}");
        }
    }
}
