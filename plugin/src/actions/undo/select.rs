//! Chooses the change that `undo` takes back.
//!
//! Without a name, that is an upgrade whose version the user has since lowered in the spec, or else the newest upgrade or
//! patch. `tcl/NAME` also prefers such an upgrade. Otherwise it stands for a target that no operation has started, or for
//! an upgrade outside Ichor. If several changes ran at the same time, the command lists them and exits with 2.

use ichor_api::history::{ChangeRecord, ChangeType};
use ichor_api::upgrade::Component;
use ichor_diagnosis::change::title;
use ichor_text::printable;
use ichor_text::shell::Command;
use ichor_upgrade::undo::component;

use super::Scene;
use crate::client::kinds::{Kind, Named};
use crate::client::resources::name_of;
use crate::client::session::Session;
use crate::ui::error::{Error, ichor};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Chosen<'a> {
    /// `None` stands for the part of the spec that no operation records.
    Upgrade(Option<&'a ChangeRecord>),
    Patch(&'a str),
}

impl<'a> Chosen<'a> {
    /// The change of `record`. An undo or a rollback stands for the upgrade that it takes back.
    pub(super) fn of(record: &'a ChangeRecord, scene: &'a Scene) -> Option<Self> {
        let mut earlier = scene.changes().skip_while(|own| own.id != record.id);
        let undone = match (record.type_, &record.undoes) {
            (ChangeType::Patch | ChangeType::PatchDeletion, _) => {
                return Some(Self::Patch(&record.name));
            }
            (_, Some(name)) if name.starts_with("tcl/") => return Some(Self::Upgrade(None)),
            (_, Some(name)) => scene.history.changes.iter().rfind(|own| own.name == *name),
            (ChangeType::Rollback, None) => {
                earlier.find(|own| component(own) == Some(Component::Talos))
            }
            _ => component(record).map(|_| record),
        };
        Some(Self::Upgrade(Some(undone?)))
    }

    pub fn title(self) -> String {
        match self {
            Self::Upgrade(Some(change)) => printable(&title(change)).into_owned(),
            Self::Upgrade(None) => "the difference between the spec and the machines".to_owned(),
            Self::Patch(name) => format!("the last change of patch {name}"),
        }
    }

    pub fn command(self, scene: &Scene) -> Command {
        match self {
            Self::Upgrade(Some(change)) if change.name.is_empty() => {
                ichor("undo", unrecorded_name(change))
                    .words("--of")
                    .arg(scene.name())
            }
            Self::Upgrade(Some(change)) => ichor("undo", &change.name),
            Self::Upgrade(None) => ichor("undo", format!("tcl/{}", scene.name())),
            Self::Patch(name) => ichor("undo", format!("tcp/{name}")),
        }
    }
}

/// An upgrade without a record has no operation after which it could be named.
fn unrecorded_name(change: &ChangeRecord) -> String {
    format!("talos-{}", change.to.as_deref().unwrap_or_default())
}

pub fn choose<'a>(
    session: &Session,
    scenes: &'a [Scene],
    named: Option<&'a Named>,
) -> Result<(&'a Scene, Chosen<'a>), Error> {
    let list = |error: Error| {
        error.hint(
            "To list the changes:",
            Command::new("kubectl ichor history -o wide"),
        )
    };
    let Some(Named { name, kind }) = named else {
        let scene = &scenes[0];
        let message = format!(
            "TalosCluster {} has no recorded upgrade or patch",
            scene.name()
        );
        return Ok((
            scene,
            newest(scene)?.ok_or_else(|| list(Error::failed(message)))?,
        ));
    };
    let may_be = |wanted: Kind| kind.is_none_or(|kind| kind == wanted);
    let recorded = |wanted: Kind, recorded_kind: &str| {
        let is_named = |c: &&ChangeRecord| {
            c.type_ != ChangeType::Override && c.kind == recorded_kind && c.name == *name
        };
        let mut all = scenes.iter().filter(|_| may_be(wanted));
        all.find_map(|scene| Some((scene, scene.changes().find(is_named)?)))
    };
    if let Some((scene, record)) = recorded(Kind::Operation, "TalosOperation") {
        let chosen = Chosen::of(record, scene).ok_or_else(|| {
            list(Error::refused(format!(
                "cannot undo the {}, because it is not an upgrade or a patch.",
                printable(&title(record))
            )))
        })?;
        return Ok((scene, chosen));
    }
    let mut unrecorded = scenes
        .iter()
        .filter_map(|s| Some((s, s.unrecorded.as_ref()?)));
    if let Some((scene, change)) = unrecorded.find(|(_, change)| unrecorded_name(change) == *name) {
        return Ok((scene, Chosen::Upgrade(Some(change))));
    }
    let has_patch = |scene: &&Scene| scene.patches.iter().any(|p| name_of(&p.metadata) == name);
    let patched = scenes
        .iter()
        .find(has_patch)
        .filter(|_| may_be(Kind::Patch));
    if let Some(scene) = patched.or(recorded(Kind::Patch, "TalosConfigPatch").map(|found| found.0))
    {
        return Ok((scene, Chosen::Patch(name)));
    }
    let is_cluster = |scene: &&Scene| scene.name() == name && may_be(Kind::Cluster);
    if let Some(scene) = scenes.iter().find(is_cluster) {
        return Ok((scene, Chosen::Upgrade(reverted(scene))));
    }
    let subject = match kind {
        Some(Kind::Patch) => "TalosConfigPatch",
        Some(Kind::Cluster) => "TalosCluster",
        _ => "change",
    };
    let missing = Error::not_found(format!("{subject} {name}"), &session.namespace);
    let mut machines = scenes.iter().flat_map(|scene| &scene.machines);
    if machines.any(|m| name_of(&m.metadata) == name) {
        let text = "To return only that machine to its previous image:";
        return Err(missing.hint(text, ichor("rollback", name)));
    }
    Err(list(missing))
}

/// The last upgrade that the spec no longer requests.
fn reverted(scene: &Scene) -> Option<&ChangeRecord> {
    let facts = scene.facts();
    let all = Component::ALL
        .into_iter()
        .filter_map(|own| facts.reverted(own));
    all.max_by_key(|change| &change.started_at)
}

/// Fails if several changes ran at the same time.
fn newest(scene: &Scene) -> Result<Option<Chosen<'_>>, Error> {
    if let Some(change) = reverted(scene) {
        return Ok(Some(Chosen::Upgrade(Some(change))));
    }
    let all = scene.changes();
    let mut all = all
        .filter_map(|own| Some((own, Chosen::of(own, scene)?)))
        .peekable();
    let facts = scene.facts();
    let mut choices = Vec::new();
    let mut began = all.peek().map(|(last, _)| &last.started_at);
    if Component::ALL
        .into_iter()
        .any(|own| facts.has_unrecorded_target(own))
    {
        choices.push(Chosen::Upgrade(None));
        began = None;
    } else if let Some((last, chosen)) = all.next() {
        choices.push(chosen);
        if last.type_ == ChangeType::Rollback || last.undoes.is_some() {
            return Ok(Some(chosen));
        }
    }
    for (own, chosen) in all {
        let overlaps =
            own.result.is_none() || (began.is_some() && own.finished_at.as_ref() > began);
        if overlaps && !choices.contains(&chosen) {
            choices.push(chosen);
        }
    }
    if choices.len() < 2 {
        let unrecorded = scene.unrecorded.as_ref().map(Some).map(Chosen::Upgrade);
        return Ok(choices.pop().or(unrecorded));
    }
    let error = Error::usage(
        "nothing was changed, because several changes ran at the same time. Name one.",
    );
    Err(choices.into_iter().fold(error, |error, own| {
        error.hint(format!("To undo {}:", own.title()), own.command(scene))
    }))
}

/// The newest change that machines still have, apart from `withdrawn`.
pub(super) fn previous<'a>(
    scene: &'a Scene,
    withdrawn: Option<&ChangeRecord>,
) -> Option<Chosen<'a>> {
    let facts = scene.facts();
    let upgrades = Component::ALL
        .into_iter()
        .filter_map(|own| facts.last_applied(own));
    let all = upgrades.chain(scene.history.changes.iter().rfind(|c| c.is_patch()));
    let others = all.filter(|own| withdrawn.is_none_or(|withdrawn| withdrawn.id != own.id));
    Chosen::of(others.max_by_key(|own| &own.started_at)?, scene)
}
