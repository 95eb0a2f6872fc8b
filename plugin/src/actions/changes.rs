//! The list of unfinished changes, from which `start`, `pause`, `resume` and `cancel` select.

use ichor_api::config_patch::PatchState;
use ichor_api::history::ChangeType;
use ichor_api::reason::Reason;
use ichor_diagnosis::change::{Change, title};
use ichor_diagnosis::findings::patch;
use ichor_diagnosis::{Group, advice};
use ichor_text::printable;
use ichor_text::shell::Command;

use crate::client::kinds::{Kind, Named};
use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::Found;
use crate::ui::error::{Error, ichor};

/// Reads the objects of the session's namespace. A role that has only operations can still pause and resume them.
pub async fn read(session: &Session) -> Result<Objects, Error> {
    let namespace = Some(session.namespace.as_str());
    match Box::pin(Objects::read(session, namespace, None)).await {
        Err(error) if error.is_forbidden() => Ok(Objects {
            operations: resources::operations(session, namespace).await?,
            ..Objects::default()
        }),
        Ok(Objects {
            unread: Some(error),
            ..
        })
        | Err(error) => Err(error),
        read => read,
    }
}

/// What a command's argument refers to.
pub enum Filter {
    /// The changes of the namespace, or of the cluster with this name.
    All(Option<String>),
    Patch(String),
    Object(Found),
}

impl Filter {
    /// A name without a type is a patch only if no other object has it.
    pub async fn named(
        session: &Session,
        named: Option<&Named>,
        cluster: Option<&str>,
    ) -> Result<Self, Error> {
        let Some(named) = named else {
            // A role that has only operations cannot read the cluster.
            if let Some(name) = cluster
                && let Err(error) = resources::cluster(session, name).await
                && error.is_missing()
            {
                return Err(error);
            }

            return Ok(Self::All(cluster.map(str::to_owned)));
        };
        let patch = Self::Patch(named.name.clone());
        if named.kind == Some(Kind::Patch) {
            return Ok(patch);
        }
        match Found::named(session, named).await {
            Err(error) if error.is_missing() && named.kind.is_none() => {
                let objects = read(session).await.unwrap_or_default();
                let exists = !patch.select(session, &objects).is_empty();
                exists.then_some(patch).ok_or(error)
            }
            found => found.map(Self::Object),
        }
    }

    /// The unfinished changes among `objects` that the argument refers to.
    pub fn select<'a>(&self, session: &Session, objects: &'a Objects) -> Vec<Change<'a>> {
        let mut groups = objects.groups(None);
        groups.extend(groups.is_empty().then(|| objects.cluster(None)));
        let mut selected = Vec::new();
        for group in groups {
            let mut all = group.changes(session.clock().now);
            let reboots = |c: &Change<'_>| {
                c.is_open()
                    && c.operation
                        .is_some_and(|o| o.is_automatic() && o.spec.reboot.is_some())
            };
            // That reboot is the rest of each patch that has been sent.
            let reboot = all.iter().find(|c| reboots(c)).cloned();
            all.retain(|change| self.includes(change, &group));
            for change in all {
                let is_sent = change.record.is_patch() && !change.is_unsent(&group);
                let is_named = matches!(self, Self::Patch(_));
                let patch = group.patch(&change.record.name).filter(|_| is_sent);
                let ready = patch.and_then(patch::readiness).map(|ready| ready.reason);
                // A machine that is off keeps the whole patch `Pending`.
                let awaits_boot = patch.into_iter().flat_map(patch::machines).any(|target| {
                    target.state == PatchState::Staged || target.reason == Reason::RebootPending
                });
                selected.extend(match (ready, &reboot) {
                    (Some(Reason::RebootPending | Reason::Pending), Some(reboot))
                        if awaits_boot =>
                    {
                        is_named.then(|| reboot.clone())
                    }
                    // No machine is going to receive a refused patch.
                    (Some(reason), _) if reason.is_obstacle() => is_named.then_some(change),
                    _ => Some(change),
                });
            }
        }
        selected
    }

    fn includes(&self, change: &Change<'_>, group: &Group<'_>) -> bool {
        let record = &change.record;
        match self {
            // An applied patch may be the one that has damaged a machine.
            Self::Patch(name) => record.is_patch() && record.name == *name,
            // A backup changes no machine, and only `resume tcl/NAME` ends a hold.
            _ if !change.is_open()
                || matches!(record.type_, ChangeType::Backup | ChangeType::Restore) =>
            {
                false
            }
            Self::All(cluster) => cluster.iter().all(|name| name == change.cluster),
            Self::Object(Found::Cluster(named)) => name_of(&named.metadata) == change.cluster,
            Self::Object(Found::Operation(named)) => change
                .operation
                .is_some_and(|o| o.metadata.name == named.metadata.name),
            Self::Object(Found::Machine(named)) => change.concerns(named, group),
        }
    }

    /// Explains that `verb` does not apply to the patch `change`, and prints what does.
    pub fn refuse_patch(
        &self,
        session: &Session,
        verb: &str,
        change: &Change<'_>,
        objects: &Objects,
    ) -> Error {
        let undo = match objects
            .cluster(Some(change.cluster))
            .patch(&change.record.name)
        {
            Some(patch) => advice::revert_patch(patch, "Undo it instead.", true, &session.here()),
            None => advice::Advice::note("Create the patch again instead."),
        };
        let what = format!(
            "cannot {verb} the {}, because a machine receives its patches together",
            title(&change.record)
        );
        let next = format!(
            "{}\nTo pause only its restarts, and those of all other automatic changes:\n  {}",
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
pub fn prefer<'a>(changes: &mut Vec<Change<'a>>, wanted: impl Fn(&Change<'a>) -> bool) {
    if changes.iter().any(&wanted) {
        changes.retain(wanted);
    }
}

/// The only one of `changes`, if the subcommand `verb` `applies` to it.
pub async fn only<'a>(
    session: &Session,
    verb: &'static str,
    mut changes: Vec<Change<'a>>,
    applies: impl Fn(&Change<'a>) -> bool,
) -> Result<Change<'a>, Error> {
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
        let title = printable(&title(&change.record)).into_owned();
        lines.push(if applies(change) {
            format!("{title}:\n  {}{here}", ichor(verb, change.argument()))
        } else {
            format!("{title}: nothing to {verb}")
        });
    }
    Err(Error::usage(lines.join("\n")))
}
