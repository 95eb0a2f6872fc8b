//! The warnings of `doctor` and `config render` about base configurations.

use ichor_import::BaseAudit;
use ichor_text::abridged;
use ichor_text::shell::Command;

use crate::client::resources::names_of;
use crate::ui::error::ichor;

/// Names the stale values of `source`. The caller adds the command.
pub fn stale(audit: &BaseAudit, source: &str) -> Option<String> {
    let entries: Vec<_> = audit.stale.iter().map(String::as_str).collect();
    (!entries.is_empty()).then(|| format!(
        "a rebuilt machine gets values from {source} that no patch sets, in {}. Add the values that you still need to a patch. Then clean the base:",
        entries.join(", ")
    ))
}

/// Names the machines without an install disk, and the command that prints a patch for the first.
pub fn disks(audit: &BaseAudit) -> Option<(String, String)> {
    let first = audit.disks.first()?;
    let names = names_of(audit.disks.iter().map(|disk| &disk.machine));
    let message = format!(
        "no patch names the install disk of {}, so an installation on a new disk is blocked, or wipes the base's disk if the base names one. Apply or commit a patch for each machine, with the DISK that talosctl get systemdisk shows. To print the patch for {}:",
        abridged(&names, 10),
        names[0]
    );
    let import = Command::new("kubectl ichor config import - --prefix disk")
        .flag("--machine", names[0])
        .flag("--of", &first.machine.spec.cluster_ref.name);
    Some((
        message,
        format!("{} | {import}", Command::new("echo").arg(first.patch)),
    ))
}

/// The command that removes the stale values from `input`.
pub fn clean(audit: &BaseAudit, input: impl std::fmt::Display) -> Command {
    let command = ichor("config clean-base", input);
    audit
        .stale_files
        .iter()
        .fold(command, |command, file| command.flag("--also", file))
}
