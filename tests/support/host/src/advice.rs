//! Classifies the commands that `why` prints.

/// Whether a command wipes or removes a machine, or waives a safety rule.
pub fn is_destructive(command: &str) -> bool {
    let has = |words: &[&str]| command.split(' ').any(|word| words.contains(&word));
    has(&[
        "remove",
        "replace",
        "reset",
        "restore",
        "--replace-member",
        "--skip",
        "--accept-loss",
        "--force",
    ]) && !has(&["--dry-run"])
}

/// Whether a command only looks at a machine, so that the reader goes on to the next step.
pub fn is_inspection(command: &str) -> bool {
    command.starts_with("kubectl get pods -A --field-selector spec.nodeName=")
        || (command.starts_with("talosctl ")
            && (command.ends_with(" version") || command.contains(" logs ")))
}

/// The first command in the output of the plugin, wherever it is in a line.
pub fn first_command(output: &str) -> Option<&str> {
    output.lines().find_map(|line| match line.find("kubectl ") {
        Some(at) => Some(&line[at..]),
        None => line
            .strip_prefix("  ")
            .filter(|rest| rest.starts_with("talosctl ")),
    })
}
