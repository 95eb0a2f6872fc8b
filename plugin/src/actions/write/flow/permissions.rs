//! Checks the permissions and the agent that a change needs, before anything is written.

use super::{GatedWrite, Run};
use crate::client::access;
use crate::plan::write::{Action, WritePlan};
use crate::ui::error::Error;

impl GatedWrite<'_> {
    /// For a command that makes other writes before this one. The write itself reports other errors.
    pub async fn preflight(&self) -> Result<(), Error> {
        match Run::begin(self).await {
            Ok(run) => {
                run.check_permissions().await?;
                run.check_direct().await
            }
            // For a caller who cannot read the GitOps objects, the read includes a dry run of the write.
            Err(denied) if denied.is_forbidden() || denied.is_refused() => Err(denied),
            Err(_) => Ok(()),
        }
    }
}

impl Run<'_> {
    /// Checks the agent, and every permission of an override, so that one message names all missing ones.
    pub async fn check_permissions(&self) -> Result<(), Error> {
        let gated = self.gated;
        if let Some(cluster) = self.gathered.cluster() {
            gated.session.check_agent(cluster)?;
        }
        if !self.overrides() {
            return Ok(());
        }
        let review = access::override_of(gated.session, gated.action().resource(), gated.name);
        let verbs = [vec![review.verb], self.verbs()].concat();
        access::require(gated.session, &review, &verbs).await
    }

    /// Checks the permissions of a direct write. A pull request needs none.
    pub async fn check_direct(&self) -> Result<(), Error> {
        let gated = self.gated;
        if self.wanted.is_live || self.decide() != WritePlan::Direct {
            return Ok(());
        }
        let resource = gated.action().resource();
        access::preflight(gated.session, resource, gated.name, &self.verbs()).await
    }

    fn verbs(&self) -> Vec<&'static str> {
        let (gated, object) = (self.gated, &self.gathered.object);
        let mut verbs = gated.action().write_verbs().to_vec();
        if gated.action() == Action::DeleteMachine && !self.gathered.consents() {
            verbs.push("patch");
        }
        let mut changes = self.changes().iter();
        if changes.any(|c| matches!(c.path, [_, "join" | "replaceMember"]) && !c.is_made(object)) {
            verbs.push("approve");
        }
        verbs
    }
}
