//! Commands that several of the agent's messages suggest.

use ichor_rules::owners::host;
use ichor_text::shell::Command;

pub(crate) fn cancel_removal(machine: &str, namespace: &str) -> Command {
    Command::new("kubectl ichor remove")
        .arg(machine)
        .words("--cancel")
        .namespace(namespace)
}

pub(crate) fn annotate(machine: &str, namespace: &str, key: &str, value: &str) -> Command {
    Command::new("kubectl annotate tm")
        .arg(machine)
        .arg(format_args!("{key}={value}"))
        .namespace(namespace)
}

/// `talosctl` for the machine at `address`, which may include a port.
pub(crate) fn talosctl(address: &str, words: &'static str) -> Command {
    Command::new("talosctl")
        .flag("-n", host(address))
        .words(words)
}
