//! Checks the permissions and the agent that a change needs, before anything is written.

use super::{Call, Run};
use crate::actions::write::gather::{Cluster, Gathered};
use crate::client::access;
use crate::plan::write::{Action, WritePlan};
use crate::ui::error::Error;

impl Call<'_> {
    /// For a command that makes other writes before this one. The write itself reports other errors.
    pub async fn preflight(&self) -> Result<(), Error> {
        let reading = Gathered::read(self.session, self.action, self.name, self.override_asked);
        match Box::pin(reading).await.map(|read| Run::new(self, read)) {
            Ok(Ok(run)) => {
                run.check_permissions().await?;
                run.check_direct().await
            }
            // For a caller who cannot read the GitOps objects, the read includes a dry run of the write.
            Err(denied) if denied.is_forbidden() || denied.is_refused() => Err(denied),
            Ok(Err(failed)) if failed.error.is_refused() => Err(failed.error),
            Ok(Err(_)) | Err(_) => Ok(()),
        }
    }
}

impl Run<'_> {
    /// Checks the agent, and every permission of an override, so that one message names all missing ones.
    pub async fn check_permissions(&self) -> Result<(), Error> {
        let call = self.call;
        if let Cluster::Found(cluster) = &self.gathered.cluster {
            call.session.check_agent(cluster)?;
        }
        if !self.overrides() {
            return Ok(());
        }
        let review = access::override_of(call.session, call.action.resource(), call.name);
        access::require(
            call.session,
            &review,
            &[vec![review.verb], self.verbs()].concat(),
        )
        .await
    }

    /// Checks the permissions of a direct write. A pull request needs none.
    pub async fn check_direct(&self) -> Result<(), Error> {
        let call = self.call;
        if self.wanted.is_live || self.decide() != WritePlan::Direct {
            return Ok(());
        }
        let needs = access::needs(
            call.session,
            call.action.resource(),
            call.name,
            &self.verbs(),
        );
        access::preflight(call.session, &needs).await
    }

    fn verbs(&self) -> Vec<&'static str> {
        let (call, object) = (self.call, &self.gathered.object);
        let mut verbs = call.action.write_verbs().to_vec();
        if call.action == Action::DeleteMachine && !self.gathered.consents() {
            verbs.push("patch");
        }
        let mut changes = self.wanted.write.changes().iter();
        if changes.any(|c| matches!(c.path, [_, "join" | "replaceMember"]) && !c.is_made(object)) {
            verbs.push("approve");
        }
        verbs
    }
}
