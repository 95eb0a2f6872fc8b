//! Checks the admission webhook, its CA and its exemptions for Argo CD and Flux.

use ichor_diagnosis::age::Clock;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use x509_parser::pem::Pem;

use super::installer::reinstall;
use super::{Check, EXEMPT, Found, RESTART, State, check, lasts, passed, starting, wrong};
use crate::client::resources::{agent_container, name_of, namespace_of};

const POD_NETWORK: &str = "The pod network may be broken. Check the CNI's pods and recent network patches. Users with the override verb can still edit or delete a patch:";

const LOST_PACKETS: [&str; 4] = [
    "deadline exceeded",
    "Timeout",
    "i/o timeout",
    "no route to host",
];

/// Whether the API server's `error` says that its packets to the webhook were lost.
fn is_unanswered(error: &str) -> bool {
    error.contains("failed calling webhook")
        && LOST_PACKETS.iter().any(|cause| error.contains(cause))
}

/// The command that shows why the webhook's CA is not issued.
fn publisher(webhook: &ValidatingWebhookConfiguration) -> &'static str {
    let mut annotations = webhook.metadata.annotations.iter().flatten();
    if annotations.any(|(key, _)| key.starts_with("cert-manager.io/")) {
        "describe -n ichor-system certificates.cert-manager.io"
    } else {
        "logs -n ichor-system deployment/ichor-webhook-ca"
    }
}

pub(super) fn webhook(found: &Found, is_starting: bool) -> Check {
    const NAME: &str = "webhook";
    let webhook = match &found.webhook {
        Ok(Some(webhook)) => webhook,
        Ok(None) => {
            let told =
                "ValidatingWebhookConfiguration ichor is missing, so the webhook checks no changes";
            return reinstall(found, NAME, told);
        }
        Err(why) => return check(NAME, State::Unknown, why),
    };
    let mut clients = webhook.webhooks.iter().flatten().map(|w| &w.client_config);
    if clients.any(|client| client.ca_bundle.as_ref().is_none_or(|ca| ca.0.is_empty())) {
        let told = "ValidatingWebhookConfiguration ichor has no CA bundle, so the API server does not trust the webhook";
        if is_starting {
            return starting(NAME, told);
        }
        return wrong(NAME, told, found.kubectl(publisher(webhook)));
    }
    match &found.silence {
        Ok(None) => passed(NAME, "reachable from the API server"),
        Ok(Some(why)) => {
            let message = format!("the test request failed: {why}");
            // A restart can put a pod on this API server's Node, which only hides the fault.
            if !is_starting && is_unanswered(why) {
                return wrong(NAME, message, found.kubectl("get tcp -A")).with_hint(POD_NETWORK);
            }
            wrong(NAME, message, found.kubectl(RESTART))
        }
        Err(why) => check(NAME, State::Unknown, why),
    }
}

/// Checks the webhook's CA. Returns `None` if it cannot be read, which the webhook check reports.
pub(super) fn authority(found: &Found, clock: Clock) -> Option<Check> {
    let webhook = found.webhook.as_ref().ok()?.as_ref()?;
    let client = &webhook.webhooks.as_ref()?.first()?.client_config;
    let bundle = client.ca_bundle.as_ref()?;
    let expiry = |pem: Pem| Some(pem.parse_x509().ok()?.validity().not_after.timestamp());
    let certificates = Pem::iter_from_buffer(&bundle.0).filter_map(Result::ok);
    let (state, message) = lasts(certificates.filter_map(expiry).max()?, clock);
    let fix = (state == State::Wrong).then(|| found.kubectl(publisher(webhook)));
    Some(check("webhook's certificates", state, message).with_commands(fix))
}

pub(super) fn gitops(found: &Found) -> Check {
    const NAME: &str = "Argo CD and Flux";
    let accounts = match &found.gitops {
        Ok(accounts) => accounts.iter().flatten(),
        Err(why) => return check(NAME, State::Unknown, why),
    };
    let controllers = ["application", "kustomize", "helm"].map(|name| format!("{name}-controller"));
    let writes = |name: &str| controllers.iter().any(|suffix| name.ends_with(suffix));
    let users: Vec<String> = accounts
        .map(|account| (namespace_of(&account.metadata), name_of(&account.metadata)))
        .filter(|(_, name)| writes(name))
        .map(|(namespace, name)| format!("system:serviceaccount:{namespace}:{name}"))
        .collect();
    if users.is_empty() {
        return passed(NAME, "not installed");
    }
    let Ok(Some(agent)) = &found.agent else {
        let message = "cannot read the exempt service accounts from the agent's Deployment";
        return check(NAME, State::Unknown, message);
    };
    let env = agent_container(agent).and_then(|c| c.env.as_ref());
    let variable = |name: &str| env?.iter().find(|env| env.name == name)?.value.as_deref();
    let mut exempt: Vec<&str> = variable(EXEMPT).unwrap_or_default().split(',').collect();
    let namespace = variable("ICHOR_ARGOCD_NAMESPACE").unwrap_or("argocd");
    let argocd = format!("system:serviceaccount:{namespace}:argocd-application-controller");
    if let Some(defaults) = default_accounts(found) {
        exempt.extend(defaults.split(',').chain([argocd.as_str()]));
    }
    let mut missing = users.clone();
    missing.retain(|user| !exempt.contains(&user.as_str()));
    if missing.is_empty() {
        let users = users.join(", ");
        return passed(
            NAME,
            format!("allowed to change Git-managed objects: {users}"),
        );
    }
    // Suggest no command: anyone who can create a ServiceAccount can give it such a name.
    let told = format!(
        "admission may reject syncs by these service accounts: {}. If you trust them, add them to the chart value gitopsAccounts or to your overlay",
        missing.join(", ")
    );
    check(NAME, State::Wrong, told)
}

/// The default GitOps accounts. They are exempt unless the webhook configuration lists others.
fn default_accounts(found: &Found) -> Option<&str> {
    fn listed(configuration: &ValidatingWebhookConfiguration) -> Option<&str> {
        let webhooks = configuration.webhooks.iter().flatten();
        let mut conditions = webhooks.flat_map(|w| w.match_conditions.iter().flatten());
        conditions
            .find(|c| c.name == "gitops-or-holder")?
            .expression
            .split('\'')
            .nth(1)
    }
    const SHIPPED: &str = include_str!("../../../../../deploy/base/webhook.yaml");
    let shipped: Vec<ValidatingWebhookConfiguration> =
        serde_saphyr::from_multiple::<serde_json::Value>(SHIPPED)
            .ok()?
            .into_iter()
            .filter_map(|object| serde_json::from_value(object).ok())
            .collect();
    let defaults = shipped.iter().find_map(listed)?;
    listed(found.webhook.as_ref().ok()?.as_ref()?).filter(|accounts| *accounts == defaults)
}
