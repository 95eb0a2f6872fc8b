//! Refuses a request that the running agent would ignore.

use ichor_api::TalosCluster;
use ichor_text::printable;
use ichor_text::shell::Command;
use ichor_upgrade::Version;

use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::Error;

/// A request that the first releases of the agent do not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    AcceptLoss,
    ApplyNow,
    ReplaceMember,
    WaitForStorage,
    Start,
    ReturnTo,
}

impl Feature {
    /// The request, and the first version that acts on it.
    fn release(self) -> (&'static str, &'static str) {
        match self {
            Self::AcceptLoss => ("--accept-loss", "0.2.0"),
            Self::ApplyNow => ("--now", "0.2.0"),
            Self::ReplaceMember => ("--replace-member", "0.2.0"),
            Self::WaitForStorage => ("--wait-for-storage", "0.2.0"),
            Self::Start => ("a start or --ignore-checks", "0.2.0"),
            Self::ReturnTo => ("this undo", "0.3.0"),
        }
    }

    /// Fails if the agent that wrote the status of `cluster` is known to be too old.
    pub async fn require(self, session: &Session, cluster: &TalosCluster) -> Result<(), Error> {
        let Some(status) = &cluster.status else {
            return Ok(());
        };
        let (request, first) = self.release();
        let agent = status.agent_version.as_deref();
        let is_too_old = match [agent, Some(first)].map(|text| text?.parse::<Version>().ok()) {
            // Two releases report this version. Only the later one keeps a history.
            [agent, first] if self == Self::Start && agent == first => {
                let name = cluster.metadata.name.as_deref();
                let found = resources::histories(session, Some(&session.namespace), name).await;
                found.map_or_else(|error| error.is_not_found(), |all| all.is_empty())
            }
            [Some(agent), Some(first)] => agent < first,
            _ => agent.is_none() && !status.conditions.is_empty(),
        };
        if !is_too_old {
            return Ok(());
        }
        let agent = printable(agent.unwrap_or("an early build"));
        let cause = format!("the Ichor agent ({agent}) is too old for {request}");
        Err(
            Error::refused(format!("nothing was changed, because {cause}")).hint(
                "Upgrade Ichor. To compare the versions:",
                Command::new("kubectl ichor version"),
            ),
        )
    }

    /// Like [`Self::require`], for a command that needs no permission to read the cluster.
    pub async fn require_in(self, session: &Session, cluster: &str) -> Result<(), Error> {
        match resources::cluster(session, cluster).await {
            Ok(cluster) => self.require(session, &cluster).await,
            Err(_) => Ok(()),
        }
    }
}
