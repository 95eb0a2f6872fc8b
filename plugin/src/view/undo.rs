//! Describes an undo: the change, what each machine returns to, and what stays.

use std::collections::BTreeMap;

use ichor_api::TalosOperation;
use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType};
use ichor_api::upgrade::{Component, InstallerChoice};
use ichor_diagnosis::age::Clock;
use ichor_diagnosis::change::title;
use ichor_text::abridged;
use ichor_upgrade::undo::{Return, SpecEdit, Stay, StayCause, Undo, component};
use itertools::Itertools as _;
use serde::Serialize;

use super::config::plan;
use crate::client::resources::name_of;
use crate::git::Commit;
use crate::ui::format::escaped;

/// The fields that `undo -o json` adds to the record of a change.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<ChangeRecord>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub talos: Option<Return>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<Return>,
    pub staying: Vec<Stay>,
    pub canceled: Vec<String>,
    /// The new values in the spec, by path.
    pub spec: BTreeMap<String, serde_json::Value>,
    /// The machines that the agent then upgrades to the new spec.
    pub following: Vec<String>,
    /// The commit that changed a patch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<Commit>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub patch: Option<plan::Patch>,
}

/// Names a change with its age, as in "Change: Talos v1.14.1 to v1.14.2 (talos-v1.14.2-624d88), started 2h ago".
pub fn headline(change: &ChangeRecord, clock: Clock) -> String {
    let (title, started) = (title(change), clock.ago(&change.started_at));
    match change.type_ {
        _ if change.name.is_empty() => {
            format!("Change: {title}, which is not recorded and was inferred from the machines")
        }
        ChangeType::Patch | ChangeType::PatchDeletion => {
            format!("Change: {title}, started {started}")
        }
        _ => format!("Change: {title} ({}), started {started}", change.name),
    }
}

/// The plan for an upgrade.
pub struct Preview<'a> {
    pub changes: &'a [ChangeRecord],
    pub change: Option<&'a ChangeRecord>,
    pub undo: &'a Undo,
    pub spec: &'a SpecEdit,
    pub canceled: &'a [TalosOperation],
}

impl Preview<'_> {
    pub fn lines(&self, clock: Clock) -> Vec<String> {
        let (undo, spec) = (self.undo, self.spec);
        let mut lines = Vec::from_iter(self.change.map(|change| headline(change, clock)));
        if undo.is_withdrawal && (!self.canceled.is_empty() || *spec != SpecEdit::default()) {
            lines.push("No machine has received the change, so it is only withdrawn.".to_owned());
        }
        lines.extend(undo.talos.iter().flat_map(|talos| self.images(talos)));
        lines.extend(undo.kubernetes.iter().map(|own| {
            let names = own.machines.iter().map(|m| &m.name).join(", ");
            let version = &own.version;
            format!("{names} will return to Kubernetes {version}, without a reboot.")
        }));
        lines.extend(undo.staying.iter().map(stay));
        lines.extend(
            self.canceled
                .iter()
                .map(|o| format!("TalosOperation {} will be canceled.", name_of(&o.metadata))),
        );
        lines.extend(spec.versions.iter().map(|(own, version)| {
            format!("spec.{}.version will be set back to {version}.", own.key())
        }));
        lines.extend(spec.installers.iter().flat_map(|all| installers(all)));
        lines.extend(spec.pins.iter().map(|pins| {
            let pins = pins.iter().join("; ");
            let pins = if pins.is_empty() { "none" } else { &pins };
            format!("spec.talos.pins will be set back to: {pins}.")
        }));
        if !spec.following.is_empty() {
            lines.push(format!(
                "The agent then installs the earlier target on {}, with a reboot.",
                spec.following.join(", ")
            ));
        }
        if undo.talos.is_some() || undo.kubernetes.is_some() {
            let held = "The spec keeps its target. Automatic upgrades are held until the target changes or you resume them.";
            lines.extend(spec.is_held.then(|| held.to_owned()));
            lines.extend(self.later());
        }
        escaped(lines)
    }

    /// Machines usually share an image, which is too long for a table.
    fn images(&self, talos: &Return) -> Vec<String> {
        let mut groups: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for machine in &talos.machines {
            let image = machine.image.as_deref().unwrap_or_default();
            groups.entry(image).or_default().push(&machine.name);
        }
        let mut lines = Vec::new();
        for (image, names) in groups {
            lines.extend([
                format!("{} will return to:", names.join(", ")),
                format!("  {image}"),
            ]);
        }
        let is_kept = self.change.is_some_and(|own| {
            component(own) == Some(Component::Talos) && own.to == Some(talos.version.to_string())
        });
        lines.extend(is_kept.then(|| format!("Talos stays at {}.", talos.version)));
        lines.extend(talos.machines.iter().filter(|own| own.boots_first.is_some()).map(|own| {
            format!("{} has begun to install the new image. It boots that image first, so it may reboot twice.", own.name)
        }));
        lines
    }

    /// The changes since the undone one that stay in effect.
    fn later(&self) -> Option<String> {
        let (change, undo) = (self.change?, self.undo);
        let since = self
            .changes
            .iter()
            .rev()
            .take_while(|own| own.id != change.id);
        let stays = |own: &&ChangeRecord| {
            let is_other = match component(own) {
                Some(Component::Talos) => undo.talos.is_none(),
                Some(Component::Kubernetes) => undo.kubernetes.is_none(),
                None => matches!(own.type_, ChangeType::Patch | ChangeType::PatchDeletion),
            };
            let is_undone = self.changes.iter().any(|other| {
                other.undoes.as_ref() == Some(&own.name) && other.started_at >= own.started_at
            });
            is_other
                && !is_undone
                && (!own.machines.is_empty() || own.result == Some(ChangeResult::Complete))
        };
        let titles = since.filter(stays).map(title).dedup().collect_vec();
        (!titles.is_empty() && !change.name.is_empty())
            .then(|| format!("These later changes stay: {}.", abridged(&titles, 5)))
    }
}

fn stay(stay: &Stay) -> String {
    let cause = match stay.cause {
        StayCause::PoweredOff => "it is powered off. Repeat the command when it runs",
        StayCause::Unknown => "its image is unknown. Repeat the command when it is Ready",
        StayCause::NotByIchor => "Ichor did not install its image",
        StayCause::NoPreviousImage => "its earlier image is no longer recorded",
        StayCause::JoinedLater => "it joined with that image, and has no earlier one",
    };
    let kept = match stay.component {
        Component::Talos => "Talos image",
        Component::Kubernetes => "Kubernetes version",
    };
    format!("{} keeps its {kept} as it is, because {cause}.", stay.name)
}

fn installers(all: &[InstallerChoice]) -> Vec<String> {
    if all.is_empty() {
        return vec!["spec.upgrades.installers will be emptied.".to_owned()];
    }
    let entries = all
        .iter()
        .map(|own| format!("  {}: {}", serde_json::json!(own.target), own.repository));
    let title = "spec.upgrades.installers will be set back to:".to_owned();
    std::iter::once(title).chain(entries).collect()
}
