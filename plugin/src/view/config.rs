//! Renders `config diff`: the settings in which machines differ from their patches.

pub(crate) mod base;
pub(crate) mod patch;
pub(crate) mod plan;

use ichor_api::TalosMachine;
use ichor_api::conditions::{MachineReadyReason, READY};
use ichor_api::machine::EntryState;
use ichor_diagnosis::age::Clock;
use ichor_machine_config::{Difference, is_sealed, left_behind, shown};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Serialize;

use crate::client::resources::name_of;
use crate::ui::format::escaped;

/// The document that `-o json` and `-o yaml` print.
#[derive(Debug, Default, Serialize)]
pub struct Report<'a> {
    /// Whether the agent has stopped reporting, so that the comparison may be outdated.
    pub stale: bool,
    /// The machines that differ from their patches.
    pub machines: Vec<Machine<'a>>,
    /// The machines whose configuration the agent cannot read.
    pub unchecked: Vec<Unchecked<'a>>,
    /// The adopted values that no patch manages any longer.
    #[serde(rename = "leftBehind", skip_serializing_if = "Vec::is_empty")]
    pub left_behind: Vec<LeftBehind<'a>>,
}

/// A value that a patch has left on some machines.
#[derive(Debug, Serialize)]
pub struct LeftBehind<'a> {
    key: String,
    value: String,
    patch: &'a str,
    machines: Vec<&'a str>,
}

/// A machine whose record may be older than the interval between checks.
#[derive(Debug, Serialize)]
pub struct Unchecked<'a> {
    name: &'a str,
    since: &'a Time,
}

impl<'a> Unchecked<'a> {
    /// Returns `None` if the agent can reach the machine.
    pub fn of(machine: &'a TalosMachine) -> Option<Self> {
        let ready = machine.condition(READY)?;
        (ready.reason == MachineReadyReason::NodeUnreachable).then(|| Self {
            name: name_of(&machine.metadata),
            since: &ready.last_transition_time,
        })
    }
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
    adopted: bool,
    /// Why the agent does not apply the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    held: Option<String>,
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
    /// Describes one difference on `machine`.
    pub fn new(difference: Difference, machine: &TalosMachine) -> Self {
        let Difference {
            title,
            wanted,
            found,
            state,
            adopted,
            ..
        } = difference;
        let awaits_staging = state == EntryState::Staged
            && machine
                .pending_boot_changes()
                .iter()
                .any(|c| ichor_machine_config::title(&c.map, &c.key) == title);
        let mut held = machine.held_changes().iter();
        let held = held.find(|held| ichor_machine_config::title(&held.map, &held.key) == title);
        let redact = |value: String| {
            if is_sealed(&value) {
                REDACTED.to_owned()
            } else {
                value
            }
        };
        Self {
            key: title,
            adopted,
            held: held.map(|held| held.message.clone()),
            state: match state {
                EntryState::Conflict => State::Conflict,
                EntryState::Failed => State::Failed,
                EntryState::Staged if !awaits_staging => State::Staged,
                _ if wanted.is_none() => State::Removing,
                _ => State::Pending,
            },
            redacted: wanted
                .iter()
                .chain(&found)
                .any(|value| is_sealed(value) || value.contains(REDACTED)),
            wanted: wanted.map(redact),
            found: found.map(redact),
            awaits_staging,
        }
    }

    fn line(&self) -> String {
        let show = |value: &str| {
            if value.starts_with(['{', '[', '<']) {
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
            (State::Removing, _) if self.adopted => "adopted; the value stays on the machine",
            (State::Removing, _) => "not reverted yet",
            (State::Pending, _) => "not applied yet",
        };
        let state = self.held.as_deref().unwrap_or(state);
        format!("  {}: {wanted} ({state})", self.key)
    }
}

impl<'a> Report<'a> {
    /// Adds the values that patches have left on `machine`.
    pub fn add_left_behind(&mut self, machine: &'a TalosMachine) {
        let name = name_of(&machine.metadata);
        for left in left_behind(machine) {
            let (key, value) = (
                ichor_machine_config::title(&left.map, &left.key),
                shown(&left.map, &left.key, &left.value),
            );
            match self
                .left_behind
                .iter_mut()
                .find(|known| known.key == key && known.value == value && known.patch == left.patch)
            {
                Some(known) => known.machines.push(name),
                None => self.left_behind.push(LeftBehind {
                    key,
                    value,
                    patch: &left.patch,
                    machines: vec![name],
                }),
            }
        }
    }

    /// How old the observations are.
    pub fn age(&self, clock: Clock) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.machines.is_empty() && !self.stale {
            notes.push(
                "The machines' values are from the agent's last check, up to ten minutes ago."
                    .to_owned(),
            );
        }
        notes.extend(self.unchecked.iter().map(|machine| format!(
            "Warning: {} is unreachable, so its values may date from when it was last Ready, {}.", machine.name, clock.ago(machine.since)
        )));
        notes
    }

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
        if !self.left_behind.is_empty() {
            lines.push("Left behind by adopting patches, and missing on new machines:".to_owned());
            lines.extend(self.left_behind.iter().map(|left| {
                format!(
                    "  {}: {} (from patch {}, on {})",
                    left.key,
                    left.value,
                    left.patch,
                    ichor_text::abridged(&left.machines, 5)
                )
            }));
            lines.push("To keep such a value, add it to a patch with spec.adopt. To remove it, do the same, wait until the patch is Ready, and drop the value.".to_owned());
        }
        escaped(lines)
    }
}
