//! Predicts how the machines would receive proposed patches.

use std::collections::BTreeSet;

use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::network::firewall::{Closure, is_part as is_firewall, refusal};
use ichor_machine_config::network::{Check, Host, identity, mtu};
use ichor_machine_config::{
    Class, Context, Edit, Entry, ParsedPatch, Preview, Wanted, admit, data, defaults,
    expected_hold, forms, governing, is_of, is_only_image, left_behind, on_record, remembered,
    risk_of_replacing, wanted,
};
use ichor_rollout::stored::map_of;

use crate::client::resources::{name_of, names_of};
use crate::plan::firewall;
use crate::view::config::plan::{Action, Change, Patch, Report};

/// Adds each machine's changes to `report`, which has one entry for each of the patches `all`.
pub(crate) fn predict(
    report: &mut Report,
    mut all: Vec<ParsedPatch>,
    stored: Vec<ParsedPatch>,
    machines: &[TalosMachine],
) {
    let is_replaced = |old: &ParsedPatch| {
        report
            .patches
            .iter()
            .any(|new| new.name == name_of(&old.patch.metadata))
    };
    let (replaced, kept): (Vec<_>, Vec<_>) = stored.into_iter().partition(is_replaced);
    all.extend(kept);
    let is_patched = |m: &&TalosMachine| m.spec.approved && !m.is_being_deleted();
    for machine in machines.iter().filter(is_patched) {
        add_changes(report, &all, &replaced, machine, machines);
    }
}

/// The refusals and warnings of `proposed` that do not depend on other patches.
pub(crate) fn check(
    proposed: &ParsedPatch,
    has_text: bool,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Patch {
    let spec = &proposed.patch.spec;
    let mut patch = Patch {
        name: name_of(&proposed.patch.metadata).to_owned(),
        ..Patch::default()
    };
    patch.refusals.extend(
        admit(spec, crate::actions::patch::manages_kubernetes(cluster))
            .err()
            .map(|error| error.to_string()),
    );
    let reached = names_of(machines.iter().filter(|machine| proposed.reaches(machine)));
    match &proposed.entries {
        Ok(_) => {}
        Err(_) if !patch.refusals.is_empty() => {}
        Err(_) if !has_text => patch.warnings.push("the patch is stored in a Secret. To preview its paths, add the Secret's manifest with -f".to_owned()),
        Err(error) => patch.refusals.push(error.to_string()),
    }
    for name in spec.target.machines.iter().flatten() {
        if !reached.contains(&name.as_str()) {
            patch
                .warnings
                .push(format!("the cluster has no TalosMachine {name}"));
        }
    }
    let unknown = ichor_rules::mode::unknown_effect(cluster);
    patch.warnings.extend(unknown.map(|cause| {
        format!("which values the machines already have is unknown, because {cause}")
    }));
    patch
}

/// `all` starts with the proposed patches, in the order of the report.
pub(crate) fn add_changes(
    report: &mut Report,
    all: &[ParsedPatch],
    replaced: &[ParsedPatch],
    machine: &TalosMachine,
    machines: &[TalosMachine],
) {
    let target = Target {
        machine,
        wanted: wanted(all, machine),
        adopters: all
            .iter()
            .filter(|own| own.patch.spec.adopt && own.reaches(machine))
            .map(|own| name_of(&own.patch.metadata))
            .collect(),
        version: Context::new(all, machine).talos_version,
    };
    let prediction = forms::predict(&target.wanted, target.version);
    let closures = firewall::closures(machine, &target.wanted, all, machines);
    let pairs = report.patches.iter_mut().zip(all);
    for (patch, proposed) in pairs.filter(|(patch, _)| patch.refusals.is_empty()) {
        let old = replaced
            .iter()
            .find(|old| name_of(&old.patch.metadata) == patch.name && old.reaches(machine));
        let (mut changes, mut named, mut new) = (Vec::new(), BTreeSet::new(), Vec::new());
        for preview in target.previews(proposed) {
            let mut change = target.change(proposed, &preview);
            if matches!(change.action, Action::Set | Action::Delete) {
                new.push(preview.entry.clone());
                let is_jumbo = preview.has_jumbo_frames
                    && !Check::Mtu.is_skipped(all, machine)
                    && mtu::may_be_raised(all, machine);
                let jumbo = is_jumbo.then(|| format!("{} is withheld without mtu in spec.allow, unless the machine already has that MTU, or has its address on another link", change.path));
                if let Some(cause) = target.hold(proposed, old, &preview.entry).or(jumbo) {
                    hold(&mut change);
                    patch.warn(cause);
                }
            }
            if preview.edit != Edit::DeleteWithDocument {
                changes.push(change);
            }
            let decisive = governing(&target.wanted, &preview.entry);
            named.extend(decisive.map(|(entry, _)| entry.clone()));
            named.insert(preview.entry);
        }
        add_conflicts(patch, &prediction, &new, machine);
        if !new.is_empty()
            && let Some(loss) = forms::predicted_loss(proposed, all, machine)
        {
            changes
                .iter_mut()
                .filter(|c| c.action.is_sent())
                .for_each(hold);
            patch.warn(format!(
                "{loss}. The agent may name further values that the machine has from its own configuration"
            ));
        }
        add_shared(patch, &mut changes, (all, machine), machines);
        changes.extend(target.dropped(proposed, old, named));
        add_closures(patch, &mut changes, closures.as_deref());
        if proposed.reaches(machine) || !changes.is_empty() {
            patch.add(name_of(&machine.metadata), changes);
        }
    }
}

/// A machine, and what it would receive from the proposed and the remaining patches.
struct Target<'a> {
    machine: &'a TalosMachine,
    wanted: Wanted,
    /// The names of its patches that have `spec.adopt`.
    adopters: BTreeSet<&'a str>,
    version: Option<&'a str>,
}

impl Target<'_> {
    fn previews(&self, patch: &ParsedPatch) -> Vec<Preview> {
        let entries = patch.entries.iter().filter(|_| patch.reaches(self.machine));
        entries
            .flat_map(|entries| entries.preview(self.machine.spec.role, self.version))
            .collect()
    }

    /// What the agent has recorded for `entry` on the machine.
    fn records(&self, entry: &Entry) -> impl Iterator<Item = &ConfigurationEntry> {
        let all = on_record(self.machine).iter();
        all.filter(move |record| is_of(record, entry))
    }

    fn is_current(&self, entry: &Entry, value: &str) -> bool {
        self.records(entry)
            .any(|record| record.value == value && record.state == EntryState::Applied)
    }

    fn change(&self, proposed: &ParsedPatch, preview: &Preview) -> Change {
        let decisive = governing(&self.wanted, &preview.entry);
        let replacing = decisive.and_then(|(entry, (value, _))| {
            let record = self.records(entry).next()?;
            Some(risk_of_replacing(record, Some(value), self.version))
        });
        let risk = replacing
            .filter(|risk| risk.class == Class::Reboot && preview.risk.class != Class::Reboot);
        let action = match preview.edit {
            Edit::Set => Action::Set,
            Edit::Delete | Edit::DeleteParts | Edit::DeleteWithDocument => Action::Delete,
        };
        let mut change = Change::new(&preview.entry, action, &risk.unwrap_or(preview.risk));
        match decisive {
            Some((entry, (value, winner))) if !proposed.contributes(entry, value) => {
                change.action = Action::Overridden;
                change.notes = vec![format!("{winner} takes precedence")];
            }
            Some((entry, (value, _))) if self.is_current(entry, value) => {
                change.action = Action::Unchanged;
                change.notes.clear();
            }
            _ => {
                change.notes.extend(self.restored_defaults(&preview.entry));
                change.notes.extend(self.notes(proposed, preview));
            }
        }
        change
    }

    /// A note for each of Talos' defaults that returns in place of an adopted value.
    fn restored_defaults(&self, entry: &Entry) -> Vec<String> {
        let wanted = self.wanted.get(entry).map(|(value, _)| value.as_str());
        self.records(entry)
            .flat_map(|record| defaults::restored(record, wanted))
            .map(|(path, value)| {
                format!("{path} returns to Talos' default {value}")
                    .trim_start()
                    .to_owned()
            })
            .collect()
    }

    /// The limits and preconditions of a change.
    fn notes(&self, proposed: &ParsedPatch, preview: &Preview) -> Vec<String> {
        let mut notes = Vec::new();
        if preview.edit == Edit::DeleteParts {
            notes.push("only the fields or items that the patch names".to_owned());
        }
        if preview.edit == Edit::Delete {
            notes.extend(data::removal_note(&preview.entry));
        }
        let mut adopters = self.records(&preview.entry).flat_map(|r| &r.adopted_by);
        let is_new = !adopters.any(|by| by == name_of(&proposed.patch.metadata));
        let inherited = left_behind(self.machine).filter(|left| {
            proposed.patch.spec.adopt && is_new && Entry::new(&left.map, &left.key) == preview.entry
        });
        notes.extend(
            inherited
                .map(|left| format!("replaces the values that patch {} left behind", left.patch)),
        );
        let allowed = &proposed.patch.spec.allow;
        let guards = preview.guards.iter().filter(|g| !allowed.contains(g));
        notes.extend(guards.map(|guard| data::consent_note(guard)));
        notes.extend(preview.untested.iter().map(|&note| note.to_owned()));
        if preview.has_jumbo_frames {
            notes.push("not checked: whether the network carries this MTU".to_owned());
        }
        let files = Entry::new("machine.files", "");
        let changes_files = self
            .wanted
            .get(&files)
            .is_some_and(|(value, _)| !self.is_current(&files, value));
        if changes_files && preview.risk.class == Class::Service {
            notes.push("follows the reboot if the component uses a new file".to_owned());
        }
        let needs = preview.needs_talos.iter();
        notes.extend(needs.map(|minor| format!("waits for Talos {minor}")));
        notes
    }

    /// Why the agent would not apply the new value of `entry`.
    fn hold(
        &self,
        proposed: &ParsedPatch,
        old: Option<&ParsedPatch>,
        entry: &Entry,
    ) -> Option<String> {
        let (entry, (value, _)) = governing(&self.wanted, entry)?;
        // The agent has seen the machine's configuration, but an edit may end its hold.
        let is_unedited = old.is_some_and(|old| old.patch.spec == proposed.patch.spec);
        let mut reported = self.machine.held_changes().iter();
        let reported = reported.find(|held| {
            (&held.map, &held.key, held.value.as_ref()) == (&entry.map, &entry.key, Some(value))
        });
        Some(match reported.filter(|_| is_unedited) {
            Some(held) => held.message.clone(),
            None => format!(
                "{}. This does not apply to a machine that already has the value",
                expected_hold(self.machine, entry, value)?
            ),
        })
    }

    /// The changes to the recorded entries that `proposed` no longer names.
    fn dropped(
        &self,
        proposed: &ParsedPatch,
        old: Option<&ParsedPatch>,
        mut named: BTreeSet<Entry>,
    ) -> Vec<Change> {
        // These return with their document, which has a row of its own.
        let before = old.into_iter().flat_map(|old| self.previews(old));
        let implied = before.filter(|preview| preview.edit == Edit::DeleteWithDocument);
        named.extend(implied.map(|preview| preview.entry));
        let name = name_of(&proposed.patch.metadata);
        let mut changes = Vec::new();
        for own in on_record(self.machine) {
            let entry = Entry::of(own);
            let was_set =
                own.patch == name || old.is_some_and(|old| old.contributes(&entry, &own.value));
            let remaining = self.wanted.get(&entry).map(|(value, _)| value.as_str());
            if !was_set || named.contains(&entry) || remaining == Some(own.value.as_str()) {
                continue;
            }
            let is_adopted = own.adopted_by.iter().any(|adopter| adopter == name);
            let action = match (is_adopted, proposed.reaches(self.machine)) {
                _ if is_only_image(own)
                    && remaining.is_none()
                    && own.state == EntryState::Applied =>
                {
                    Action::Release
                }
                (true, true) => Action::Remove,
                (true, false) if remaining.is_none() => Action::Release,
                _ => Action::Revert,
            };
            let risk = risk_of_replacing(own, remaining, self.version);
            let mut change = Change::new(&entry, action, &risk);
            let kept = remembered(self.machine).iter().filter(|left| {
                action == Action::Revert
                    && !self.adopters.contains(left.patch.as_str())
                    && Entry::new(&left.map, &left.key) == entry
            });
            change.notes.extend(
                kept.map(|left| format!("the value that patch {} left behind stays", left.patch)),
            );
            if action != Action::Release && remaining.is_none() && own.before.is_none() {
                change.notes.extend(data::removal_note(&entry));
            }
            if action == Action::Remove {
                change.notes.extend(self.restored_defaults(&entry));
            }
            changes.push(change);
        }
        changes
    }
}

fn hold(change: &mut Change) {
    change.action = Action::Held;
    change.notes.clear();
}

/// Reports an address or host name that the `changes` would give to several `machines`.
fn add_shared(
    patch: &mut Patch,
    changes: &mut [Change],
    subject @ (patches, machine): (&[ParsedPatch], &TalosMachine),
    machines: &[TalosMachine],
) {
    const LIMITS: &str = "A machine that already has the value keeps it";
    let is_set =
        |change: &Change| change.action == Action::Set && identity::is_part(map_of(&change.path));
    if !changes.iter().any(is_set) {
        return;
    }
    let wanted = identity::wanted(patches, machine, None);
    let Some(shared) = identity::shared(&wanted, subject, machines, None) else {
        return;
    };
    if !shared.identity.is_of(&Host::of(machine)) {
        let setting = changes.iter_mut().filter(|c| is_set(c));
        setting
            .filter(|c| shared.identity.is_set_by(map_of(&c.path)))
            .for_each(hold);
    }
    let name = name_of(&machine.metadata);
    warn_once(patch, &format!("on {name}: {shared}"), LIMITS);
}

/// Warns of the first `cause` with these `limits`. Those of further machines differ only in names.
fn warn_once(patch: &mut Patch, cause: &str, limits: &str) {
    if !patch.warnings.iter().any(|known| known.ends_with(limits)) {
        patch.warn(format!("{cause}. {limits}"));
    }
}

/// Reports the services that the firewall closes, if the patch has `changes` to it.
fn add_closures(patch: &mut Patch, changes: &mut [Change], closures: Option<&[Closure]>) {
    for change in changes
        .iter_mut()
        .filter(|c| c.action.is_sent() && is_firewall(&c.path))
    {
        let Some(closures) = closures else {
            patch.warn(
                "only the agent can check the firewall, because a Secret contains some rules"
                    .to_owned(),
            );
            continue;
        };
        if let Some(refusal) = refusal(closures) {
            hold(change);
            warn_once(patch, &refusal, firewall::LIMITS);
        }
        for closure in closures.iter().filter(|closure| !closure.is_certain()) {
            patch.warn(closure.to_string());
        }
    }
}

/// Reports the forms that Talos rejects together, if one of the `new` entries is involved.
fn add_conflicts(
    patch: &mut Patch,
    prediction: &forms::Prediction,
    new: &[Entry],
    machine: &TalosMachine,
) {
    let is_new = |part: &Entry| new.iter().any(|entry| entry.overlaps(part));
    for conflict in &prediction.certain {
        let text = conflict.to_string();
        if (is_new(&conflict.document) || is_new(&conflict.other))
            && !patch.refusals.contains(&text)
        {
            patch.refusals.push(text);
        }
    }
    let earlier = prediction.if_generated_earlier.iter();
    let earlier = earlier.map(|c| (&c.document, &c.other));
    let now = prediction.if_generated_now.iter();
    for (set, generated) in earlier.chain(now.map(|c| (&c.other, &c.document))) {
        // Talos has accepted this form on the machine before.
        let is_accepted = on_record(machine)
            .iter()
            .any(|own| own.state == EntryState::Applied && Entry::of(own).overlaps(set));
        if is_new(set) && !is_accepted && patch.refusals.is_empty() {
            let (set, generated) = (set.title(), generated.title());
            let text = format!(
                "Talos rejects {set} on a machine whose configuration has {generated}. For such a machine, also remove {generated} with $patch: delete"
            );
            patch.warn(text);
        }
    }
}
