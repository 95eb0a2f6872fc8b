//! Annotates and deletes a TalosMachine, handling conflicts and lost responses. If the deletion
//! fails, the machine's deletion protection is restored.

use ichor_api::{TalosMachine, names};
use ichor_text::shell::Command;
use serde_json::{Value, json};

use super::{Afterward, Annotations, Remove};
use crate::actions::update::{replaced, update};
use crate::client::resources::{self, name_of};
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;
use crate::watch::wait::admitted;

/// The annotation that makes the agent recreate the TalosMachine after the wipe.
pub(super) fn join_again() -> (&'static str, String) {
    (names::JOIN_AGAIN, "true".to_owned())
}

impl Remove<'_> {
    /// Sets the allow-delete annotation and deletes the TalosMachine. A dry run cannot test the
    /// deletion unless the annotation is already stored, and prints a note instead.
    pub(super) async fn mark_and_delete(
        &self,
        machine: TalosMachine,
        io: &mut Io<'_>,
    ) -> Result<TalosMachine, Error> {
        let marked_before = machine.consents(names::ALLOW_DELETE);
        let wanted = |m: &TalosMachine| {
            if m.is_being_deleted() {
                return Err(Error::failed(format!(
                    "TalosMachine {} was deleted by another client while this command was running",
                    name_of(&m.metadata)
                ))
                .hint("To check the removal:", ichor("status", &self.name)));
            }
            let allowed = (names::ALLOW_DELETE, "true".to_owned());
            let again = (self.args.afterward == Afterward::JoinsAgain).then(join_again);
            let all = std::iter::once(allowed).chain(again);
            Ok(all.chain(self.data_loss(m)).collect())
        };
        let machine = admitted(io, async || self.annotate(machine.clone(), &wanted).await).await?;
        if self.session.is_dry() && !marked_before {
            // Admission would check the deletion against the stored, unannotated object.
            io.note("The server dry run covered only the allow-delete annotation. The deletion requires that annotation to be stored, so only the plan checked it.");
            return Ok(machine);
        }
        if let Err(error) = admitted(io, async || self.delete(&machine).await).await {
            if !marked_before && !self.session.is_dry() {
                self.unmark(&machine, io).await;
            }
            return Err(error);
        }
        Ok(machine)
    }

    /// Sets the annotations that `wanted` returns, conditional on the version that was passed to
    /// it. Sends no request if they are already set.
    pub(super) async fn annotate(
        &self,
        machine: TalosMachine,
        wanted: &dyn Fn(&TalosMachine) -> Result<Annotations, Error>,
    ) -> Result<TalosMachine, Error> {
        let patch = |machine: &TalosMachine| {
            let mut new = wanted(machine)?;
            new.retain(|(key, value)| machine.annotation(key) != Some(value));
            let annotations = (!new.is_empty()).then(|| new.into_iter().collect::<Value>());
            Ok(annotations.map(|new| json!({"metadata": {"annotations": new}})))
        };
        update(self.session, machine, patch).await
    }

    /// Deletes the TalosMachine with this UID. If the response is lost, reads the object again: the
    /// deletion failed only if the object still exists without a deletion timestamp.
    async fn delete(&self, machine: &TalosMachine) -> Result<(), Error> {
        let uid = machine.metadata.uid.clone();
        let error = match resources::delete(self.session, machine).await {
            Ok(()) => return Ok(()),
            Err(error) if error.is_conflict() => return Err(replaced("TalosMachine", &self.name)),
            Err(error) => error,
        };
        if !error.is_unknown_outcome() || self.session.is_dry() {
            return Err(error);
        }
        match resources::machine(self.session, &self.name).await {
            Ok(now) if now.metadata.uid == uid && !now.is_being_deleted() => Err(error),
            Err(read) if !read.is_missing() => Err(error),
            _ => Ok(()),
        }
    }

    /// Removes the annotation that this run set, so that a rejected removal does not leave the
    /// machine unprotected.
    async fn unmark(&self, machine: &TalosMachine, io: &mut Io<'_>) {
        let (name, key) = (&self.name, names::ALLOW_DELETE);
        let patch = |now: &TalosMachine| {
            let is_marked = now.metadata.uid == machine.metadata.uid
                && !now.is_being_deleted()
                && now.annotation(key).is_some();
            Ok(is_marked.then(|| json!({"metadata": {"annotations": {key: null}}})))
        };
        if let Ok(now) = resources::machine(self.session, name).await
            && update(self.session, now, patch).await.is_ok()
        {
            return;
        }
        let command = Command::new("kubectl annotate tm")
            .arg(name)
            .arg(format_args!("{key}-"));
        io.hint(format!("Warning: failed to remove the annotation {key}, so {name} is not protected from deletion. To remove the annotation:"), command);
    }
}
