//! The webhook's URL paths. Dispatches each review to the rules for its kind.

pub(crate) mod backup;
pub mod cluster;
pub mod config_patch;
pub mod machine;
mod mode;
pub mod namespace;
pub mod operation;
pub mod override_gate;
mod rollout;
mod upgrade;

use ichor_admission::switches;

use crate::answer::{Admitted, Refusal};
use crate::judge::Judge;
use crate::objects::Kind;
use crate::review::{Operation, Request};

/// An entry of the webhook configuration. The API server selects the entry by checking whether the
/// caller has the verb `override`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// Writes by users without the verb, most deletions, and new operations. Fails closed.
    Gate,
    /// Creates and updates by users with the verb and by GitOps service accounts, and every user's
    /// changes to existing operations. Also patch deletions by users with the verb. Fails open.
    Holders,
    /// Deletions of guarded Namespaces.
    Namespace,
}

impl Entry {
    /// Completes `request.exempt`, and sets `request.holds` where the path determines it.
    pub(crate) async fn identify(
        self,
        judge: &Judge,
        request: &mut Request,
    ) -> Result<(), Refusal> {
        let user = &request.user_info.username;
        if self == Entry::Namespace || judge.users.is_agent(user) {
            return Ok(());
        }
        if !request.exempt && judge.users.is_exempt_by_default(user) {
            request.exempt = judge.has_default_accounts().await?;
        }
        request.holds = match (self, request.operation) {
            // GitOps service accounts arrive at `Holders` with or without the verb.
            _ if request.exempt => None,
            (Entry::Holders, _) if request.is_for_operation() => None,
            (Entry::Holders, _) => Some(true),
            (_, Operation::Create | Operation::Update) => Some(false),
            _ => None,
        };
        Ok(())
    }

    /// Every entry.
    pub const ALL: [Self; 3] = [Self::Gate, Self::Holders, Self::Namespace];

    /// The path in the URL.
    pub fn path(self) -> &'static str {
        match self {
            Self::Gate => "/validate",
            Self::Holders => "/validate-holders",
            Self::Namespace => "/validate-namespace",
        }
    }

    /// The label in metrics and logs, and the first part of the webhook's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Gate => "gate",
            Self::Holders => "holders",
            Self::Namespace => "namespace",
        }
    }

    fn judges(self, group: &str, resource: &str) -> bool {
        match self {
            Self::Gate | Self::Holders => {
                group == ichor_api::names::GROUP && Kind::of_resource(resource).is_some()
            }
            Self::Namespace => group.is_empty() && resource == "namespaces",
        }
    }

    /// Validates `request`.
    pub async fn judge(self, judge: &Judge, request: &Request) -> Result<Admitted, Refusal> {
        let resource = &request.resource;
        if !self.judges(&resource.group, &resource.resource) {
            return Err(Refusal::Unreadable(format!(
                "ValidatingWebhookConfiguration ichor sends {}.{} to the path {}, which does not handle that resource. Reapply Ichor's manifests",
                resource.resource,
                resource.group,
                self.path()
            )));
        }
        // The rules apply to objects. Only RBAC controls writes to the status.
        if !request.sub_resource.is_empty() {
            return Ok(Admitted::exempt("subresource"));
        }
        if self == Self::Namespace {
            return namespace::judge(judge, request).await;
        }
        if judge.users.is_agent(&request.user_info.username) {
            return Ok(Admitted::exempt("agent"));
        }
        let (gate, rules) =
            tokio::join!(override_gate::judge(judge, request), rules(judge, request));
        // Report GitOps ownership first: other errors are moot if the change must go through Git.
        let mut admitted = gate?;
        admitted
            .warnings
            .extend(switches::warnings(|key| request.newly_set(key)));
        match rules {
            Err(Refusal::CannotTell(cause)) if self == Self::Holders => {
                Ok(admitted.unchecked(request, &cause))
            }
            rules => rules.map(|rules| admitted.and(rules)),
        }
    }
}

/// The rules for the object's kind, which apply to every user.
async fn rules(judge: &Judge, request: &Request) -> Result<Admitted, Refusal> {
    match Kind::of_resource(&request.resource.resource) {
        Some(Kind::Machine) => machine::judge(judge, request).await,
        Some(Kind::Cluster) => cluster::judge(judge, request).await,
        Some(Kind::Patch) => config_patch::judge(judge, request).await,
        Some(Kind::Operation) => operation::judge(judge, request).await,
        None => Ok(Admitted::default()),
    }
}
