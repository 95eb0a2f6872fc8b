//! Prints the completion candidates for kubectl and for shells.
//!
//! kubectl 1.26 and later runs `kubectl_complete-NAME` with the words typed so far. It expects one
//! candidate per line (`value<TAB>help`), followed by `:DIRECTIVE`.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::{CommandFactory as _, ValueEnum as _, ValueHint};
use clap_complete::engine;

use crate::args::complete::remember;
use crate::cli::Cli;
use crate::commands::completion::{SHELL_VARIABLE, Shell, shell};
use crate::ui::error::exit;
use crate::ui::io::{Env, Io};

/// cobra's `ShellCompDirectiveNoFileComp`: do not also complete file names.
const NO_FILES: u8 = 4;

/// cobra's `ShellCompDirectiveDefault`: also complete file names.
const DEFAULT: u8 = 0;

/// Prints completions for kubectl. `words` follow `kubectl ichor`; the last one is being completed.
pub fn answer_kubectl(words: &[OsString], env: &Env, io: &mut Io<'_>) -> u8 {
    if wants_a_file(words) {
        io.out_lines([format!(":{DEFAULT}")]);
        return exit::DONE;
    }
    let current = words.last().cloned().unwrap_or_default();
    let mut line: Vec<OsString> = vec!["kubectl-ichor".into()];
    line.extend(words.iter().cloned());
    if words.is_empty() {
        line.push(OsString::new());
    }
    remember(Cli::command(), &line, env);
    let last = line.len() - 1;
    let candidates = engine::complete(&mut Cli::command(), line, last, None).unwrap_or_default();
    // For an empty word, clap also offers every flag. Hide flags until the user types a dash.
    let only_words = !current.to_string_lossy().starts_with('-');
    // After `--flag=`, kubectl expects only the value.
    let flag = current.to_str().and_then(|word| word.split_once('='));
    let flag = flag.map_or_else(String::new, |(flag, _)| format!("{flag}="));
    let mut lines: Vec<String> = candidates
        .iter()
        .filter(|c| !(only_words && c.get_value().to_string_lossy().starts_with('-')))
        .map(|c| {
            let value = c.get_value().to_string_lossy();
            let value = value.strip_prefix(&flag).unwrap_or(&value);
            match c.get_help() {
                Some(help) => format!(
                    "{value}\t{}",
                    help.to_string().lines().next().unwrap_or_default()
                ),
                None => value.to_owned(),
            }
        })
        .collect();
    lines.push(format!(":{NO_FILES}"));
    io.out_lines(lines);
    exit::DONE
}

/// Whether the previous word is a flag that takes a path.
fn wants_a_file(words: &[OsString]) -> bool {
    fn has_path_flag(command: &clap::Command, word: &str) -> bool {
        let is_it = |arg: &clap::Arg| {
            let long = arg.get_long().map(|long| format!("--{long}"));
            let short = arg.get_short().map(|short| format!("-{short}"));
            [long, short].iter().flatten().any(|flag| flag == word)
                && matches!(
                    arg.get_value_hint(),
                    ValueHint::AnyPath | ValueHint::FilePath | ValueHint::DirPath
                )
        };
        command.get_arguments().any(is_it)
            || command.get_subcommands().any(|c| has_path_flag(c, word))
    }
    let before = words.len().checked_sub(2).and_then(|i| words.get(i));
    before.is_some_and(|word| has_path_flag(&Cli::command(), &word.to_string_lossy()))
}

/// Prints completions for a shell's script. Returns `None` if the caller is not such a script.
pub fn answer_shell(args: &[OsString], env: &Env, io: &mut Io<'_>) -> Option<u8> {
    let name = env.get(SHELL_VARIABLE)?;
    let stem = Path::new(name).file_stem()?.to_string_lossy().into_owned();
    let mut completers = Shell::value_variants().iter().copied().map(shell);
    let completer = completers.find(|shell| shell.is(&stem))?;
    let line: Vec<OsString> = args
        .iter()
        .skip_while(|word| *word != OsStr::new("--"))
        .skip(1)
        .cloned()
        .collect();
    remember(Cli::command(), &line, env);
    let mut answer = Vec::new();
    let written = completer.write_complete(&mut Cli::command(), line, None, &mut answer);
    if written.is_ok() {
        io.out(&String::from_utf8_lossy(&answer));
    }
    Some(exit::DONE)
}
