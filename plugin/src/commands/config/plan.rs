//! `kubectl ichor config plan`: previews patches against the stored patches and machine records.

use std::collections::BTreeSet;

use ichor_api::machine::EntryState;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::{
    Class, Context, Entry, Said, admit, forms, governing, is_of, on_record, risk_of_replacing,
    wanted,
};

use super::proposed::Input;
use crate::cli::{ConfigPlanArgs, Output};
use crate::error::{Error, exit};
use crate::io::Io;
use crate::output;
use crate::resources::{self, name_of};
use crate::session::Session;
use crate::view::config::plan::{Action, Change, Patch, Report};

/// Exits with 3 if a patch is invalid or refused. It only reads, and prints no values.
pub async fn run(
    session: &Session,
    args: &ConfigPlanArgs,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(output, &output::DOCUMENTS, "config plan")?;
    let input = Input::read(&args.filename, io)?;
    let namespace = Some(session.namespace.as_str());
    let (clusters, machines, stored) = tokio::join!(
        resources::clusters(session, namespace, None),
        resources::machines(session, namespace, None),
        super::patches(session),
    );
    session.tell(io);
    let (clusters, machines, stored) = (clusters?, machines?, stored?);
    let mut all = input.patches(&session.namespace, &clusters, &stored, args.role)?;
    let mut report = Report::default();
    for proposed in &all {
        let name = &proposed.patch.spec.cluster_ref.name;
        let Some(cluster) = clusters
            .iter()
            .find(|cluster| name_of(&cluster.metadata) == name)
        else {
            return Err(Error::NotFound {
                what: format!("TalosCluster {}", ichor_text::printable(name)),
                namespace: session.namespace.clone(),
                hint: resources::elsewhere(session, "status").await,
            });
        };
        report.patches.push(check(
            proposed,
            input.has_text(&proposed.patch),
            cluster,
            &machines,
        ));
    }
    let is_replaced = |old: &Said| {
        report
            .patches
            .iter()
            .any(|new| new.name == name_of(&old.patch.metadata))
    };
    let (replaced, kept): (Vec<_>, Vec<_>) = stored.into_iter().partition(is_replaced);
    all.extend(kept);
    for machine in machines
        .iter()
        .filter(|machine| machine.spec.approved && !machine.is_being_deleted())
    {
        add_changes(&mut report, &all, &replaced, machine);
    }
    match output {
        Some(form) => output::document(io, form, &report)?,
        None => io.out_lines(report.lines()),
    }
    let is_refused = report
        .patches
        .iter()
        .any(|patch| !patch.refusals.is_empty());
    Ok(if is_refused {
        exit::REFUSED
    } else {
        exit::DONE
    })
}

fn check(
    proposed: &Said,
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
        admit(spec, super::manages_kubernetes(cluster))
            .err()
            .map(|error| error.to_string()),
    );
    let reached: Vec<_> = machines
        .iter()
        .filter(|machine| proposed.reaches(machine))
        .collect();
    match &proposed.entries {
        Ok(_) => {}
        Err(_) if !patch.refusals.is_empty() => {}
        Err(_) if !has_text => patch.warnings.push("the patch is stored in a Secret. To preview its paths, add the Secret's manifest with -f".to_owned()),
        Err(error) => patch.refusals.push(error.to_string()),
    }
    for name in spec.target.machines.iter().flatten() {
        if !reached
            .iter()
            .any(|machine| name_of(&machine.metadata) == name)
        {
            patch
                .warnings
                .push(format!("the cluster has no TalosMachine {name}"));
        }
    }
    patch
}

/// `all` starts with the proposed patches, in the order of the report.
fn add_changes(report: &mut Report, all: &[Said], replaced: &[Said], machine: &TalosMachine) {
    let (wanted, record) = (wanted(all, machine), on_record(machine));
    let version = Context::new(all, machine).talos_version;
    let is_current = |entry: &Entry, value: &str| {
        record
            .iter()
            .any(|own| is_of(own, entry) && own.value == value && own.state == EntryState::Applied)
    };
    let prediction = forms::predict(&wanted, version);
    let files = Entry::new("machine.files", "");
    let changes_files = wanted
        .get(&files)
        .is_some_and(|(value, _)| !is_current(&files, value));
    for (patch, proposed) in report
        .patches
        .iter_mut()
        .zip(all)
        .filter(|(patch, _)| patch.refusals.is_empty())
    {
        let (spec, reaches) = (&proposed.patch.spec, proposed.reaches(machine));
        let previews = proposed
            .entries
            .iter()
            .filter(|_| reaches)
            .flat_map(|entries| entries.preview(machine.spec.role, version));
        let (mut changes, mut named) = (Vec::new(), BTreeSet::new());
        let mut new = Vec::new();
        for preview in previews {
            let decisive = governing(&wanted, &preview.entry);
            let replacing = decisive.and_then(|(entry, (value, _))| {
                let own = record.iter().find(|own| is_of(own, entry))?;
                Some(risk_of_replacing(own, Some(value), version))
            });
            let risk = replacing
                .filter(|risk| risk.class == Class::Reboot && preview.risk.class != Class::Reboot);
            let mut change =
                Change::new(&preview.entry, Action::Set, &risk.unwrap_or(preview.risk));
            match decisive {
                Some((entry, (value, winner))) if !proposed.contributes(entry, value) => {
                    change.action = Action::Overridden;
                    change.notes = vec![format!("{winner} takes precedence")];
                }
                Some((entry, (value, _))) if is_current(entry, value) => {
                    change.action = Action::Unchanged;
                    change.notes.clear();
                }
                _ => {
                    new.push(preview.entry.clone());
                    let guards = preview
                        .guards
                        .iter()
                        .filter(|guard| !spec.allow.contains(guard));
                    change.notes.extend(
                        guards.map(|guard| format!("a new value requires {guard} in spec.allow")),
                    );
                    if changes_files && preview.risk.class == Class::Service {
                        let note = "follows the reboot if the component uses a new file";
                        change.notes.push(note.to_owned());
                    }
                    change.notes.extend(
                        preview
                            .needs_talos
                            .map(|minor| format!("waits for Talos {minor}")),
                    );
                }
            }
            changes.push(change);
            named.extend(decisive.map(|(entry, _)| entry.clone()));
            named.insert(preview.entry);
        }
        add_conflicts(patch, &prediction, &new, machine);
        let old = replaced
            .iter()
            .find(|old| name_of(&old.patch.metadata) == patch.name && old.reaches(machine));
        for own in record {
            let entry = Entry::of(own);
            let was_set = own.patch == patch.name
                || old.is_some_and(|old| old.contributes(&entry, &own.value));
            let remaining = wanted.get(&entry);
            if !was_set
                || named.contains(&entry)
                || remaining.is_some_and(|(value, _)| *value == own.value)
            {
                continue;
            }
            let action = match (own.adopted_by.contains(&patch.name), reaches) {
                (true, true) => Action::Remove,
                (true, false) if remaining.is_none() => Action::Release,
                _ => Action::Revert,
            };
            changes.push(Change::new(
                &entry,
                action,
                &risk_of_replacing(own, remaining.map(|(value, _)| value.as_str()), version),
            ));
        }
        if reaches || !changes.is_empty() {
            patch.add(name_of(&machine.metadata), changes);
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
    let add = |list: &mut Vec<String>, text| list.extend((!list.contains(&text)).then_some(text));
    for conflict in &prediction.certain {
        if is_new(&conflict.document) || is_new(&conflict.other) {
            add(&mut patch.refusals, conflict.to_string());
        }
    }
    let earlier = prediction
        .if_generated_earlier
        .iter()
        .map(|c| (&c.document, &c.other));
    let now = prediction
        .if_generated_now
        .iter()
        .map(|c| (&c.other, &c.document));
    for (set, generated) in earlier.chain(now) {
        // Talos has accepted this form on the machine before.
        let is_accepted = on_record(machine)
            .iter()
            .any(|own| own.state == EntryState::Applied && Entry::of(own).overlaps(set));
        if is_new(set) && !is_accepted && patch.refusals.is_empty() {
            let (set, generated) = (set.title(), generated.title());
            let text = format!(
                "Talos rejects {set} on a machine whose configuration has {generated}. For such a machine, also remove {generated} with $patch: delete"
            );
            add(&mut patch.warnings, text);
        }
    }
}
