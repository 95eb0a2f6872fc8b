//! Warns if a rebuilt machine would differ from its patches.

use ichor_import::BaseAudit;
use ichor_text::shell::Command;

use super::{Check, Found, State, check, wrong};
use crate::view::config::base;

/// A join Secret, compared with the patches of its cluster.
#[derive(Debug)]
pub struct JoinSecret {
    /// The Secret's namespace.
    pub namespace: String,
    /// The Secret's name.
    pub name: String,
    /// The findings, or why there are none.
    pub audit: Result<BaseAudit, String>,
}

pub(super) fn checks(
    found: &Found,
    JoinSecret {
        namespace,
        name,
        audit,
    }: &JoinSecret,
) -> Vec<Check> {
    let title = format!("join Secret {namespace}/{name}");
    let audit = match audit {
        Ok(audit) => audit,
        Err(cause) => {
            return vec![check(
                title,
                State::Warning,
                format!(
                    "not compared with the patches: {}",
                    cause.lines().next().unwrap_or_default()
                ),
            )];
        }
    };
    let get = found.command(
        Command::new("kubectl get secret")
            .arg(name)
            .namespace(namespace)
            .words("-o yaml"),
    );
    let clean = format!(
        "{get} | {} | {}",
        base::clean(audit, "-"),
        found.kubectl("replace -f -")
    );
    let stale = base::stale(audit, "this Secret").map(|message| (message, clean));
    let warnings = stale.into_iter().chain(base::disks(audit));
    let mut checks: Vec<_> = warnings
        .map(|(message, command)| Check {
            state: State::Warning,
            ..wrong(&title, message, command)
        })
        .collect();
    if checks.is_empty() {
        checks.push(check(title, State::Ok, "matches the patches"));
    }
    checks
}
