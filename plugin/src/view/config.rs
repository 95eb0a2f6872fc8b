//! Renders `config diff`: the settings in which machines differ from their patches.

use ichor_api::machine::{BootChange, EntryState};
use ichor_machine_config::{Difference, is_sealed};
use serde::Serialize;

use crate::format::escaped;

/// The document that `-o json` and `-o yaml` print.
#[derive(Debug, Default, Serialize)]
pub struct Report<'a> {
    /// Whether the agent has stopped reporting, so that the comparison may be outdated.
    pub stale: bool,
    /// The machines that differ from their patches.
    pub machines: Vec<Machine<'a>>,
}

/// The differences on one machine.
#[derive(Debug, Serialize)]
pub struct Machine<'a> {
    /// The name of the TalosMachine.
    pub name: &'a str,
    /// The settings that differ.
    pub differences: Vec<Setting>,
}

/// One setting that differs.
#[derive(Debug, Serialize)]
pub struct Setting {
    key: String,
    state: State,
    wanted: Option<String>,
    found: Option<String>,
    redacted: bool,
    #[serde(skip)]
    awaits_staging: bool,
}

#[derive(Clone, Copy, Debug, Serialize)]
enum State {
    Pending,
    Removing,
    Staged,
    Conflict,
    Failed,
}

const REDACTED: &str = "<redacted>";

impl Setting {
    /// `pending` holds the machine's boot-time changes that are not staged yet.
    pub fn new(difference: Difference, pending: &[BootChange]) -> Self {
        let Difference {
            title,
            wanted,
            found,
            state,
            ..
        } = difference;
        let awaits_staging = state == EntryState::Staged
            && pending
                .iter()
                .any(|c| ichor_machine_config::title(&c.map, &c.key) == title);
        let redact = |value: String| {
            if is_sealed(&value) {
                REDACTED.to_owned()
            } else {
                value
            }
        };
        Self {
            key: title,
            state: match state {
                EntryState::Conflict => State::Conflict,
                EntryState::Failed => State::Failed,
                EntryState::Staged if !awaits_staging => State::Staged,
                _ if wanted.is_none() => State::Removing,
                _ => State::Pending,
            },
            redacted: wanted.iter().chain(&found).any(|value| is_sealed(value)),
            wanted: wanted.map(redact),
            found: found.map(redact),
            awaits_staging,
        }
    }

    fn line(&self) -> String {
        let show = |value: &str| {
            if value.starts_with('{') || value == REDACTED {
                value.to_owned()
            } else {
                format!("{value:?}")
            }
        };
        let wanted = self
            .wanted
            .as_deref()
            .map_or_else(|| "not in any patch".to_owned(), show);
        let state = match (self.state, &self.found) {
            (State::Conflict, Some(found)) => &format!("changed to {} outside Ichor", show(found)),
            (State::Conflict, None) => "removed outside Ichor",
            (State::Failed, _) => "failed: the machine was unhealthy with this value",
            (State::Staged, _) => "staged; reboot required",
            _ if self.awaits_staging => "not staged yet; reboot required",
            (State::Removing, _) => "not reverted yet",
            (State::Pending, _) => "not applied yet",
        };
        format!("  {}: {wanted} ({state})", self.key)
    }
}

impl Report<'_> {
    /// The report as text.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for machine in &self.machines {
            lines.push(format!("{} differs from its patches:", machine.name));
            lines.extend(machine.differences.iter().map(Setting::line));
        }
        if lines.is_empty() {
            lines.push("No pending changes or drift as of the agent's last check. A change made outside Ichor can take ten minutes to appear.".to_owned());
        }
        escaped(lines)
    }
}
