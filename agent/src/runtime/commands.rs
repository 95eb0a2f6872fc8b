//! Commands that several of the agent's messages suggest.

use ichor_rules::owners::host;
use ichor_text::shell::Command;

/// `talosctl` for the machine at `address`, which may include a port.
pub(crate) fn talosctl(address: &str, words: &'static str) -> Command {
    Command::new("talosctl")
        .flag("-n", host(address))
        .words(words)
}
