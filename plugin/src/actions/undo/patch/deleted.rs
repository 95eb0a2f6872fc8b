//! Proposes the undo of a patch that the cluster or Git no longer has.

use ichor_api::{TalosConfigPatch, names};

use super::source::Found;
use super::{Run, decode};
use crate::actions::undo::Done;
use crate::actions::undo::select::Chosen;
use crate::actions::write::gitops::declared;
use crate::actions::write::{gitops, refuse_unknown};
use crate::actions::{audit, start};
use crate::client::access;
use crate::git::{Description, UNDO, Work};
use crate::ui::error::Error;
use crate::ui::io::Io;

impl Run<'_> {
    pub(super) async fn restore_deleted(
        &self,
        found: &Found,
        io: &mut Io<'_>,
    ) -> Result<Done, Error> {
        let (session, scene) = (self.session, self.scene);
        let manifest = found.past.before.as_ref().map(declared);
        let manifest = manifest.filter(|_| self.session.overridden && self.live.is_none());
        if let Some(manifest) = &manifest {
            refuse_unknown(manifest, &["spec"])?;
        }
        let created = manifest.as_ref().and_then(decode);
        if self.session.overridden {
            start::require(session, "talosclusters", scene.name()).await?;
            access::preflight(session, "talosconfigpatches", "", &["create"]).await?;
        }
        scene.confirm(session, &format!("the deletion of patch {}", self.name), io)?;
        let mut live = self.live.cloned();
        if let Some(mut patch) = created.filter(|_| !session.is_dry()) {
            patch.metadata.namespace = Some(session.namespace.clone());
            let annotations = patch.metadata.annotations.get_or_insert_default();
            annotations.insert(names::UNDOES.to_owned(), found.past.commit.id.clone());
            live = Some(session.create::<TalosConfigPatch>(&patch, None).await?);
            io.out_lines([format!("TalosConfigPatch {} created.", self.name)]);
        }
        if let Some(live) = live
            && let Some(start) = self.start(io).await?
        {
            start.store(session, live.metadata.generation).await;
            start.result(self.name)?;
        }
        self.propose(found, &Work::Restore(found.past.earlier.clone()), io)
            .await
    }

    /// An override has deleted the patch, and its pull request may be missing.
    pub(super) async fn propose_deletion(
        &self,
        found: &Found,
        io: &mut Io<'_>,
    ) -> Result<Done, Error> {
        let title = Chosen::Patch(self.name).title();
        self.scene.confirm(self.session, &title, io)?;
        self.propose(found, &Work::Remove, io).await
    }

    async fn propose(&self, found: &Found, work: &Work, io: &mut Io<'_>) -> Result<Done, Error> {
        let (checkout, object) = (&found.checkout, &found.object);
        let prepared = checkout.prepare(&found.sources, object, work).await;
        let prepared = prepared.map_err(|error| self.git_error(&error))?;
        let verb = if *work == Work::Remove {
            "delete"
        } else {
            "add"
        };
        let description = Description {
            is_undo: true,
            verb,
            title: format!("{verb} {object}{UNDO}"),
            body: format!(
                "Undoes commit {} for TalosConfigPatch `{}`.",
                found.past.commit.id, object.name
            ),
            overridden: self.session.overridden,
        };
        let proposed = gitops::publish(self.session, checkout, &prepared, &description).await;
        let proposed = proposed.map_err(|error| {
            Error::failed(format!("no pull request was opened: {error}")).note(error.next())
        })?;
        let outcome = proposed.print(io);
        io.out_lines(outcome.iter().map(ToString::to_string));
        let mut record = audit::record(self.session, "undo", &object.kind, &object.name).await;
        record.add_outcome(outcome.as_ref());
        Ok(Done {
            written: Some(record),
            ..Done::default()
        })
    }
}
