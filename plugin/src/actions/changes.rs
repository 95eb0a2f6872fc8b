//! The list of unfinished changes, from which `start`, `pause`, `resume` and `cancel` select.

use ichor_api::conditions::JOINING;
use ichor_api::config_patch::PatchState;
use ichor_api::{TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_diagnosis::findings::patch;
use ichor_diagnosis::operation::single_machine;
use ichor_diagnosis::{Group, advice};
use ichor_text::printable;
use ichor_text::shell::Command;

use crate::client::kinds::{Kind, Named};
use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::Found;
use crate::ui::error::Error;
use crate::view::history::title_of;

pub enum Work {
    Operation(Box<TalosOperation>),
    Patch {
        /// `None` if the change is a deletion.
        patch: Option<Box<TalosConfigPatch>>,
        /// Otherwise the change was refused, or waits for a reboot.
        is_unsent: bool,
    },
    Removal,
    Join(Box<TalosMachine>),
}

pub struct Change {
    pub cluster: String,
    /// The name of the object that requests the change.
    pub name: String,
    /// The request, such as `add iscsi-tools`.
    pub title: String,
    pub work: Work,
}

impl Change {
    pub fn operation(&self) -> Option<&TalosOperation> {
        match &self.work {
            Work::Operation(operation) => Some(operation),
            _ => None,
        }
    }

    pub fn is_patch(&self) -> bool {
        matches!(self.work, Work::Patch { .. })
    }

    /// The argument that selects the change.
    pub fn argument(&self) -> String {
        match self.work {
            Work::Operation(_) => self.name.clone(),
            Work::Patch { .. } => format!("tcp/{}", self.name),
            Work::Removal | Work::Join(_) => format!("tm/{}", self.name),
        }
    }
}

/// What a command's argument refers to.
pub enum Filter {
    All,
    Patch(String),
    Object(Found),
}

impl Filter {
    /// A name without a type is a patch only if no other object has it.
    pub async fn named(session: &Session, named: Option<&Named>) -> Result<Self, Error> {
        let Some(named) = named else {
            return Ok(Self::All);
        };
        let patch = Self::Patch(named.name.clone());
        if named.kind == Some(Kind::Patch) {
            return Ok(patch);
        }
        match Found::named(session, named).await {
            Err(error) if error.is_missing() && named.kind.is_none() => {
                let changes = patch.changes(session).await.unwrap_or_default();
                (!changes.is_empty()).then_some(patch).ok_or(error)
            }
            found => found.map(Self::Object),
        }
    }

    /// The matching changes in the session's namespace.
    pub async fn changes(&self, session: &Session) -> Result<Vec<Change>, Error> {
        let namespace = Some(session.namespace.as_str());
        let objects = match Box::pin(Objects::read(session, namespace, None)).await {
            // A role that has only operations can still pause and resume them.
            Err(error) if error.is_forbidden() => Objects {
                operations: resources::operations(session, namespace).await?,
                ..Objects::default()
            },
            read => read?,
        };
        let mut groups = objects.groups(None);
        if groups.is_empty() {
            groups.push(Group {
                operations: objects.operations.iter().collect(),
                ..Group::default()
            });
        }
        let mut all: Vec<_> = groups.iter().flat_map(|g| self.changes_in(g)).collect();
        all.retain(|change| objects.has_patches || !change.is_patch());
        objects.unread.map_or(Ok(all), Err)
    }

    fn changes_in(&self, group: &Group<'_>) -> Vec<Change> {
        let mut all = Vec::new();
        let mut add = |name: &str, title, work| {
            all.push(Change {
                cluster: group.name.to_owned(),
                name: name.to_owned(),
                title,
                work,
            });
        };
        let (mut machines, mut operations) = (group.machines.clone(), group.operations.clone());
        // A backup changes no machine, and a running reset is the removal of its machine.
        operations.retain(|o| {
            let mut resets = machines.iter().filter_map(|m| m.reset());
            !(o.phase().is_over()
                || o.is_being_deleted()
                || o.spec.etcd_snapshot.is_some()
                || resets.any(|reset| reset.operation == name_of(&o.metadata)))
        });
        match self {
            Self::Object(Found::Cluster(c)) if name_of(&c.metadata) != group.name => return all,
            Self::Object(Found::Operation(named)) => {
                machines.clear();
                operations.retain(|o| o.metadata.name == named.metadata.name);
            }
            Self::Object(Found::Machine(named)) => {
                let name = name_of(&named.metadata);
                machines.retain(|m| name_of(&m.metadata) == name);
                operations.retain(|o| o.entry(name).is_some() || single_machine(o) == Some(name));
            }
            _ => {}
        }
        // A patch is complete without the machines that may be off.
        let mut targets = machines.clone();
        targets.retain(|m| !ichor_rules::availability::is_off(m));
        let unsent = patch::pending(group.patches, &targets);
        let mut patches = unsent.clone();
        let applies_staged = |o: &&TalosOperation| o.is_automatic() && o.spec.reboot.is_some();
        let mut rebooting = Vec::new();
        for patch in group.patches {
            let open = patch::machines(patch).iter().filter(|target| {
                target.state != PatchState::Applied
                    && targets.iter().any(|m| name_of(&m.metadata) == target.name)
            });
            let name = name_of(&patch.metadata);
            match open.map(|target| target.state == PatchState::Refused).min() {
                // That reboot is the rest of the patch's change.
                Some(false) if operations.iter().any(applies_staged) => rebooting.push(name),
                Some(_) => _ = patches.insert(name),
                None => {}
            }
        }
        if let Self::Patch(named) = self {
            machines.clear();
            patches.retain(|name| name == named);
            let is_rebooting = patches.is_empty() && rebooting.contains(&named.as_str());
            operations.retain(|o| is_rebooting && applies_staged(o));
            // An applied patch may be the one that has damaged a machine.
            if !is_rebooting
                && group
                    .patch(named)
                    .is_some_and(|p| p.spec.cluster_ref.name == group.name)
            {
                patches.insert(named);
            }
        }
        for operation in operations {
            let work = Work::Operation(operation.clone().into());
            add(
                name_of(&operation.metadata),
                title_of(operation, group),
                work,
            );
        }
        for name in patches {
            let patch = group.patch(name).cloned().map(Box::new);
            let prefix = if patch.is_some() { "" } else { "deletion of " };
            let is_unsent = unsent.contains(name);
            let work = Work::Patch { patch, is_unsent };
            add(name, format!("{prefix}patch {name}"), work);
        }
        for machine in machines {
            let name = name_of(&machine.metadata);
            let is_new = machine.spec.approved && machine.identity().node_id.is_none();
            if machine.is_being_deleted() {
                add(name, format!("removal of {name}"), Work::Removal);
            } else if machine.condition(JOINING).is_some()
                || (is_new && machine.spec.join.is_some())
            {
                let work = Work::Join(machine.clone().into());
                add(name, format!("join of {name}"), work);
            }
        }
        all
    }

    /// Explains that `verb` does not apply to the patch `change`, and prints what does.
    pub fn refuse_patch(&self, session: &Session, verb: &str, change: &Change) -> Error {
        let here = session.here();
        let undo = match &change.work {
            Work::Patch {
                patch: Some(patch), ..
            } => advice::revert_patch(patch, "Undo it instead.", true, &here),
            _ => advice::Advice::note("Create the patch again instead."),
        };
        let what = format!(
            "cannot {verb} the {}, because a machine receives its patches together",
            change.title
        );
        let next = format!(
            "{}\nTo hold only its restarts, and those of all other automatic changes:\n  {}",
            undo.lines().collect::<Vec<_>>().join("\n"),
            session.suggest(
                "kubectl ichor pause",
                &format!("tcl/{}", change.cluster),
                ""
            )
        );
        match self {
            Self::Patch(_) => Error::usage(format!("{what}. {next}")),
            _ => Error::failed(what).note(next),
        }
    }
}

/// Keeps the changes that are `wanted`, if there are any.
pub fn prefer(changes: &mut Vec<Change>, wanted: impl Fn(&Change) -> bool) {
    if changes.iter().any(&wanted) {
        changes.retain(wanted);
    }
}

/// The only one of `changes`, if the subcommand `verb` `applies` to it.
pub async fn only(
    session: &Session,
    verb: &'static str,
    mut changes: Vec<Change>,
    applies: impl Fn(&Change) -> bool,
) -> Result<Change, Error> {
    let here = session.here();
    if !changes.iter().any(&applies) {
        let clusters = resources::clusters(session, Some(&session.namespace), None).await?;
        if clusters.is_empty() {
            return Err(resources::no_cluster(session, verb).await);
        }
        return Err(
            Error::failed(format!("found no matching change to {verb}")).hint(
                "To see the unfinished work:",
                Command::new("kubectl ichor why"),
            ),
        );
    }
    if changes.len() == 1 {
        return Ok(changes.remove(0));
    }
    let mut lines = vec!["several changes match, so nothing was changed. Name one.".to_owned()];
    for change in &changes {
        let (title, command) = (printable(&change.title), Command::new("kubectl ichor"));
        lines.push(if applies(change) {
            format!(
                "{title}:\n  {}{here}",
                command.words(verb).arg(change.argument())
            )
        } else {
            format!("{title}: nothing to {verb}")
        });
    }
    Err(Error::usage(lines.join("\n")))
}
