//! Generates `docs/reference/cli.md` from the clap tree, and checks that the page is current.

use clap::{Arg, Command, CommandFactory as _};
use kubectl_ichor::cli::Cli;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/cli.md");
const UPDATE: &str = "UPDATE=1 cargo test --test plugin reference";

fn root() -> Command {
    let mut root = Cli::command().disable_help_subcommand(true);
    root.build();
    root
}

/// Every command with its path, such as `config diff`. Children of a hidden command are hidden.
pub fn commands() -> Vec<(String, Command)> {
    fn walk(prefix: &str, parent: &Command, all: &mut Vec<(String, Command)>) {
        for child in parent.get_subcommands() {
            let path = format!("{prefix}{}", child.get_name());
            let child = child
                .clone()
                .hide(child.is_hide_set() || parent.is_hide_set());
            all.push((path.clone(), child.clone()));
            walk(&format!("{path} "), &child, all);
        }
    }
    let mut all = Vec::new();
    walk("", &root(), &mut all);
    all
}

fn row(argument: &Arg) -> String {
    let short = argument
        .get_short()
        .map(|short| format!("-{short}, "))
        .unwrap_or_default();
    let mut sentences = vec![
        argument
            .get_long_help()
            .or(argument.get_help())
            .expect("every argument has help")
            .to_string()
            .replace("\n\n", ". "),
    ];
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values: Vec<_> = values
            .iter()
            .map(|value| format!("`{}`", value.get_name()))
            .collect();
        if !values.is_empty() {
            sentences.push(format!("One of {}", values.join(", ")));
        }
        let defaults = argument.get_default_values().iter();
        sentences.extend(defaults.map(|value| format!("Defaults to `{}`", value.display())));
    }
    let name = format!("{short}{argument}").replace('|', "\\|");
    format!("| `{name}` | {}. |", sentences.join(". "))
}

fn table(command: &Command, global: bool) -> Option<String> {
    let shown = command.get_arguments().filter(|argument| {
        argument.is_global_set() == global && !argument.is_hide_set() && argument.get_id() != "help"
    });
    let rows: Vec<_> = shown.map(row).collect();
    (!rows.is_empty())
        .then(|| format!("| Argument | Description |\n|---|---|\n{}", rows.join("\n")))
}

fn page() -> String {
    let mut commands = commands();
    commands.retain(|(_, command)| !command.is_hide_set());
    let links = commands.iter().filter(|(path, _)| !path.contains(' '));
    let links: Vec<_> = links
        .map(|(path, _)| format!("[{path}](#{path})"))
        .collect();
    let mut blocks = vec![
        "# CLI reference".to_owned(),
        format!("<!-- Generated from the plugin's help. To update: {UPDATE} -->"),
        "See [Scripting](scripting.md) for exit codes, output formats and permissions.".to_owned(),
        format!(
            "Commands: {}. All accept the [global flags](#global-flags).",
            links.join(", ")
        ),
    ];
    for (path, mut command) in commands {
        blocks.push(format!(
            "{} {path}",
            if path.contains(' ') { "###" } else { "##" }
        ));
        let about = command.get_long_about().or(command.get_about());
        let about = about.expect("every command has help").to_string();
        let paragraphs = about.split("\n\n").map(|text| text.trim_end_matches('.'));
        blocks.extend(paragraphs.map(|text| format!("{}.", text.replace("***", "`***`"))));
        blocks.push(format!("```text\n{}\n```", command.render_usage()));
        blocks.extend(table(&command, false));
        if let Some(examples) = command.get_after_help() {
            let examples = examples.to_string();
            let lines: Vec<_> = examples.lines().skip(1).map(str::trim).collect();
            blocks.push(format!("Examples:\n\n```\n{}\n```", lines.join("\n")));
        }
    }
    blocks.push("## Global flags".to_owned());
    blocks.extend(table(&root(), true));
    blocks.join("\n\n") + "\n"
}

#[test]
fn the_cli_reference_is_current() {
    let generated = page();
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(PAGE, &generated).unwrap();
    }
    let stored = std::fs::read_to_string(PAGE).unwrap();
    assert!(
        stored == generated,
        "docs/reference/cli.md is out of date. Run: {UPDATE}"
    );
}

/// The words that show a command's page of the plugin's help. A flag after one of `ichor-agent`'s
/// commands would go to that program.
pub fn help_words(path: &str, flag: &str) -> String {
    match path {
        "restore" | "defrag" | "rotate-ca" => format!("help {path}"),
        _ => format!("{path} {flag}"),
    }
}
