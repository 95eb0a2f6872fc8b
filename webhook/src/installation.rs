//! Reads the installed admission configuration, for reviews whose result depends on it.

use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;

use crate::answer::Refusal;
use crate::config::CONFIGURATION;
use crate::judge::Judge;
use crate::users::GITOPS;

/// The match condition whose first quoted string lists the GitOps service accounts.
const ACCOUNTS_CONDITION: &str = "gitops-or-holder";

impl Judge {
    /// Whether the webhook configuration still lists the default GitOps service accounts.
    ///
    /// The chart and the example overlay write their list to both the agent and the webhook
    /// configuration, which replaces the defaults. A list on the agent alone adds to them.
    pub(crate) async fn has_default_accounts(&self) -> Result<bool, Refusal> {
        let read = self
            .reader
            .get_cluster::<ValidatingWebhookConfiguration>(CONFIGURATION);
        let configuration = match read.await {
            // Manifests that lack this permission treat the agent's list as complete.
            Err(error) if error.is_forbidden() => None,
            read => read?,
        };
        Ok(configuration
            .into_iter()
            .flat_map(|configuration| configuration.webhooks.unwrap_or_default())
            .flat_map(|webhook| webhook.match_conditions.unwrap_or_default())
            .filter(|condition| condition.name == ACCOUNTS_CONDITION)
            .any(|condition| condition.expression.split('\'').nth(1) == Some(GITOPS)))
    }
}
