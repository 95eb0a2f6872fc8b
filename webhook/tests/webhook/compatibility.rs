//! The list of GitOps service accounts, which the agent and the webhook configuration both have.

use std::sync::Arc;

use ichor_fake_kubernetes::resources::WEBHOOKS;
use ichor_webhook::metrics::Metrics;
use ichor_webhook::users::GITOPS;
use ichor_webhook::{Judge, Users, WebhookConfig};
use serde_json::Value;

use crate::deploy::read;
use crate::support::*;

const FLUX: &str = "system:serviceaccount:flux-system:kustomize-controller";
const MOVED_ARGOCD: &str = "system:serviceaccount:gitops:argocd-application-controller";

/// An installation with these accounts in the webhook configuration.
fn installed(accounts: &str) -> FakeApi {
    let api = FakeApi::demo();
    let configuration = read("base/webhook.yaml")
        .to_string()
        .replace(GITOPS, accounts);
    api.put(serde_json::from_str(&configuration).unwrap());
    api
}

/// An agent with `--argocd-namespace=gitops --override-exempt-users=pipeline`.
fn agent(api: &FakeApi, metrics: Metrics) -> Arc<Judge> {
    let users = Users::new("ichor-system", "ichor-agent", "gitops", "pipeline");
    Judge::new(
        &WebhookConfig::new("ichor-system", "pod", users),
        api.client(),
        metrics,
    )
}

/// The rule that decides the user's deletion of a managed patch.
async fn prune(api: &FakeApi, user: &str) -> Value {
    let old = tracked_by_argocd(config_patch("p1"), "infra");
    let request = review("DELETE", "talosconfigpatches", user, Some(&old), None);
    ask(&agent(api, Metrics::default()), &request).await["auditAnnotations"]["rule"].clone()
}

#[tokio::test]
async fn flags_on_the_agent_alone_add_to_the_default_accounts() {
    let api = installed(GITOPS);
    for user in ["pipeline", FLUX, MOVED_ARGOCD] {
        assert_eq!(prune(&api, user).await, "exempt-user", "{user}");
    }
    for user in [
        EVE,
        "system:serviceaccount:gitops:argocd-server",
        "system:serviceaccount:other:argocd-application-controller",
    ] {
        assert_eq!(prune(&api, user).await, "tracked", "{user}");
    }
    api.fail(WEBHOOKS.plural, Fault::Status(500));
    assert_eq!(prune(&api, FLUX).await, "cannot-tell");
    assert_eq!(prune(&api, "pipeline").await, "exempt-user");
}

#[tokio::test]
async fn a_list_from_the_chart_or_overlay_replaces_the_default_accounts() {
    let api = installed("pipeline");
    assert_eq!(prune(&api, "pipeline").await, "exempt-user");
    for user in [FLUX, ARGOCD, MOVED_ARGOCD] {
        assert_eq!(prune(&api, user).await, "tracked", "{user}");
    }
    api.fail(WEBHOOKS.plural, Fault::Status(403));
    assert_eq!(prune(&api, FLUX).await, "tracked", "with the earlier RBAC");
}
