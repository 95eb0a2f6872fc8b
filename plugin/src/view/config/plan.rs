//! Renders `config plan`: the machines that each patch reaches, and how each path is applied.

use ichor_machine_config::disruption::restarted;
use ichor_machine_config::{Class, Entry, Risk};
use ichor_rollout::stored::map_of;
use ichor_text::{abridged, count};
use itertools::Itertools as _;
use serde::Serialize;

use crate::ui::format::escaped;
use crate::ui::table::Table;

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub patches: Vec<Patch>,
    /// Ichor's other objects in the input, and the parts of it that were not read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<String>,
}

#[derive(Default, Serialize)]
pub struct Patch {
    pub name: String,
    pub refusals: Vec<String>,
    pub warnings: Vec<String>,
    pub groups: Vec<Group>,
}

/// Machines with the same changes.
#[derive(Serialize)]
pub struct Group {
    machines: Vec<String>,
    pub changes: Vec<Change>,
}

#[derive(PartialEq, Serialize)]
pub struct Change {
    pub path: String,
    pub action: Action,
    effect: Effect,
    pub notes: Vec<String>,
    /// Whether the change restarts a service or a static pod.
    #[serde(skip)]
    pub restarts: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub enum Action {
    Set,
    Delete,
    /// The agent does not apply the change, and reports the patch as `Refused`.
    Held,
    Unchanged,
    Overridden,
    /// The previous value is restored.
    Revert,
    /// An adopted value is removed, or returns to Talos' default.
    Remove,
    /// An adopted value stays, and is no longer managed.
    Release,
}

impl Action {
    /// Whether the machine's configuration changes.
    pub fn is_sent(self) -> bool {
        matches!(self, Self::Set | Self::Delete | Self::Revert | Self::Remove)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
enum Effect {
    Live,
    Trial,
    Reboot,
    Install,
    ClusterWide,
}

impl Change {
    pub fn is_tried(&self) -> bool {
        self.effect == Effect::Trial
    }

    pub fn needs_reboot(&self) -> bool {
        self.effect == Effect::Reboot && self.action.is_sent()
    }

    pub fn new(entry: &Entry, action: Action, risk: &Risk) -> Self {
        let effect = match risk.class {
            Class::Live if risk.awaits_boot => Effect::Reboot,
            Class::Live => Effect::Live,
            Class::Service | Class::Network | Class::Unclassified => Effect::Trial,
            Class::Reboot => Effect::Reboot,
            Class::Install => Effect::Install,
            Class::ClusterWide => Effect::ClusterWide,
        };
        let note =
            (!risk.note.is_empty() && action != Action::Release).then(|| risk.note.to_owned());
        Self {
            path: entry.title(),
            action,
            effect,
            notes: note.into_iter().collect(),
            restarts: risk.restarts,
        }
    }
}

impl Patch {
    /// Adds a warning, unless another machine already caused it.
    pub fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    pub fn add(&mut self, machine: &str, changes: Vec<Change>) {
        match self
            .groups
            .iter_mut()
            .find(|group| group.changes == changes)
        {
            Some(group) => group.machines.push(machine.to_owned()),
            None => self.groups.push(Group {
                machines: vec![machine.to_owned()],
                changes,
            }),
        }
    }

    fn lines(&self, width: Option<usize>) -> Vec<String> {
        let name = &self.name;
        let mut lines: Vec<_> = self
            .refusals
            .iter()
            .map(|refusal| format!("{name} is refused: {refusal}"))
            .collect();
        if lines.is_empty() && self.groups.is_empty() {
            lines.push(format!("{name} targets no approved machines."));
        }
        for group in &self.groups {
            lines.push(format!(
                "{name} on {}: {}",
                count(group.machines.len(), "machine"),
                abridged(&group.machines, 20)
            ));
            let mut table = Table::new(["PATH", "ACTION", "EFFECT", "NOTE"]);
            for change in &group.changes {
                let effect = if change.action.is_sent() {
                    format!("{:?}", change.effect)
                } else {
                    "-".to_owned()
                };
                table.row([
                    change.path.clone(),
                    format!("{:?}", change.action),
                    effect,
                    change.notes.join("; "),
                ]);
            }
            if !table.is_empty() {
                let rows = table.folded(width.map(|width| width.saturating_sub(2)));
                lines.extend(rows.iter().map(|line| format!("  {line}")));
            } else if self.warnings.is_empty() {
                lines.push("  No setting applies to these machines.".to_owned());
            }
            let restarting = group
                .changes
                .iter()
                .filter(|c| c.restarts && c.action.is_sent());
            let names = restarting.map(|c| restarted(map_of(&c.path)));
            let names = names.sorted().dedup().join(", ");
            if !names.is_empty() {
                lines.push(format!("  Restarts: {names}."));
            }
        }
        for warning in &self.warnings {
            lines.push(format!("  Warning: {warning}."));
        }
        lines
    }
}

impl Report {
    pub fn changes(&self) -> impl Iterator<Item = &Change> {
        let groups = self.patches.iter().flat_map(|patch| &patch.groups);
        groups.flat_map(|group| &group.changes)
    }

    /// The paths of the changes for which `which` is true.
    pub fn paths(&self, which: impl Fn(&Change) -> bool) -> Vec<&str> {
        let changes = self.changes().filter(|change| which(change));
        changes.map(|c| c.path.as_str()).sorted().dedup().collect()
    }

    pub fn lines(&self, width: Option<usize>) -> Vec<String> {
        let mut paragraphs = self.patches.iter().map(|p| p.lines(width)).collect_vec();
        if self.changes().any(|change| change.action == Action::Set) {
            paragraphs.push(vec![
                "Set has no effect on a machine that already has the value.".to_owned(),
            ]);
        }
        if !self.not_checked.is_empty() {
            paragraphs.push(vec![
                format!("Not checked: {}.", abridged(&self.not_checked, 20)),
                "To check a whole change, with its upgrades and deletions: kubectl ichor check --help".to_owned(),
            ]);
        }
        escaped(paragraphs.join(&String::new()))
    }
}
