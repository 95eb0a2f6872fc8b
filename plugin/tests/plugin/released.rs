//! Fails if a released command, alias, flag or flag value is no longer accepted.

use clap::CommandFactory as _;
use clap::error::ErrorKind;
use kubectl_ichor::cli::{Cli, parsed};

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
