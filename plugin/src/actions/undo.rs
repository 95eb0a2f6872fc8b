//! Takes back one change.

pub mod patch;
pub mod select;
pub mod upgrade;

use ichor_api::history::{ChangeRecord, TalosHistoryStatus};
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_diagnosis::history::{self, PatchSummary};
use ichor_upgrade::undo::{Facts, component, inferred};

use super::audit::AuditRecord;
use crate::client::consent::Consent;
use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::Error;
use crate::ui::io::Io;
use crate::view::undo::Report;
use ichor_diagnosis::findings::patch::pending;
use std::collections::BTreeSet;

/// The flags of the command.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    pub ignore_checks: bool,
    pub keep_spec: bool,
}

/// The result of an undo.
#[derive(Default)]
pub struct Done {
    pub code: u8,
    pub report: Report,
    /// The operations that return the machines.
    pub operations: Vec<TalosOperation>,
    /// The write of the spec or the patch.
    pub written: Option<AuditRecord>,
    /// Why nothing was changed.
    pub notice: String,
}

impl Done {
    fn unchanged(report: Report, notice: String, io: &mut Io<'_>) -> Self {
        io.out_lines([&notice]);
        Self {
            report,
            notice,
            ..Self::default()
        }
    }
}

/// A cluster with its objects and its past.
pub struct Scene {
    pub cluster: TalosCluster,
    /// In the order of a rollback.
    pub machines: Vec<TalosMachine>,
    pub operations: Vec<TalosOperation>,
    pub patches: Vec<TalosConfigPatch>,
    pub history: TalosHistoryStatus,
    /// The Talos upgrade that the machines remember, if the history has none.
    pub unrecorded: Option<ChangeRecord>,
}

impl Scene {
    pub async fn read(session: &Session, cluster: &str) -> Result<Self, Error> {
        let found = Self::read_all(session, Some(cluster)).await?.pop();
        found.ok_or_else(|| Error::not_found(format!("TalosCluster {cluster}"), &session.namespace))
    }

    pub async fn read_all(session: &Session, cluster: Option<&str>) -> Result<Vec<Self>, Error> {
        let namespace = Some(session.namespace.as_str());
        // Read first: in objects that are older than the history, work would seem to start again.
        let stored = match resources::histories(session, namespace, cluster).await {
            Err(error) if error.is_forbidden() => {
                session.warn("you cannot list TalosHistories, so the earlier state is inferred from the machines".to_owned());
                Vec::new()
            }
            Err(error) if error.is_not_found() => Vec::new(),
            stored => stored?,
        };
        let mut objects = Box::pin(Objects::read(session, namespace, cluster)).await?;
        objects.unread.take().map_or(Ok(()), Err)?;
        objects.histories = stored;
        let summaries: Vec<_> = objects.patches.iter().map(PatchSummary::of).collect();
        let scenes = objects.groups(cluster).into_iter().filter_map(|group| {
            let mut history = group.stored_history();
            let summaries = objects.has_patches.then_some(&summaries[..]);
            history::update(&mut history, &group, summaries, session.clock().now);
            let mut machines: Vec<_> = group.machines.iter().copied().cloned().collect();
            machines.sort_by_key(TalosMachine::is_control_plane);
            let mut patches = objects.patches.clone();
            patches.retain(|patch| patch.spec.cluster_ref.name == group.name);
            let is_talos = |change: &&ChangeRecord| component(change) == Some(Component::Talos);
            let is_recorded = history
                .changes
                .iter()
                .filter(is_talos)
                .any(|upgrade| !upgrade.machines.is_empty());
            Some(Self {
                unrecorded: inferred(&group.machines).filter(|_| !is_recorded),
                cluster: group.cluster?.clone(),
                machines,
                operations: group.operations.iter().copied().cloned().collect(),
                patches,
                history,
            })
        });
        Ok(scenes.collect())
    }

    pub fn name(&self) -> &str {
        name_of(&self.cluster.metadata)
    }

    /// The recorded changes, newest first.
    fn changes(&self) -> impl Iterator<Item = &ChangeRecord> {
        self.history.changes.iter().rev()
    }

    /// The patches with unsent changes.
    fn pending(&self) -> BTreeSet<&str> {
        pending(&self.patches, &Vec::from_iter(&self.machines))
    }

    pub fn facts(&self) -> Facts<'_> {
        Facts::new(&self.cluster, &self.machines, &self.history)
    }

    fn confirm(&self, session: &Session, title: &str, io: &mut Io<'_>) -> Result<(), Error> {
        let question = format!("Undo {title} in {}?", session.locate(self.name()));
        session.obtain(Consent::Required(&question), io)
    }
}
