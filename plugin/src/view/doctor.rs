//! `doctor`: what is well, what is not, and the command that mends it.

mod pods;
mod progress;

use std::collections::BTreeMap;
use std::time::Duration;

use ichor_api::common::find_condition;
use ichor_api::conditions::{ClusterReason, MachineReadyReason, READY};
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, names};
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Node, Pod, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::Serialize;
use serde_json::Value;
use x509_parser::pem::Pem;

use crate::age::{Clock, human, seconds_between};
use crate::format::Given;
use crate::resources::{agent_container, name_of, namespace_of};
use crate::view::status::ETCD_STALE_AFTER;
use crate::view::{advice, reachability, talos_account};

const OWN: &str = concat!("v", env!("CARGO_PKG_VERSION"));
const INSTALL: &str = concat!(
    "apply -f https://github.com/maesh-dev/ichor/releases/download/v",
    env!("CARGO_PKG_VERSION"),
    "/install.yaml"
);
const RESTART: &str = "rollout restart -n ichor-system deployment/ichor-agent";
/// The agent's list of the accounts that write for Git.
const EXEMPT: &str = "ICHOR_OVERRIDE_EXEMPT_USERS";
const DAY: i64 = 86_400;
/// Seconds until the agent uses new credentials: it caches them for 60 and reconciles every 30.
const RELOAD: i64 = 90;
/// How long Talos may keep a ServiceAccount's failure after its configuration was patched.
const TALOS_RESYNC: Duration = Duration::from_secs(10);

/// What was asked for: nothing where it is not there, and why where it may not be seen.
pub type Seen<T> = Result<Option<T>, String>;

/// What the API server says.
#[derive(Debug)]
pub struct Found {
    /// The agent's Deployment.
    pub agent: Seen<Deployment>,
    /// Each object of [`shipped`], and what there is of it.
    pub shipped: Vec<(Value, Seen<Value>)>,
    /// The webhook configuration.
    pub webhook: Seen<ValidatingWebhookConfiguration>,
    /// Why the API server gets no answer from the webhook, where it gets none.
    pub silence: Seen<String>,
    /// ServiceAccounts of Argo CD and Flux.
    pub gitops: Seen<Vec<ServiceAccount>>,
    /// Talos' own ServiceAccounts, for which it makes talosconfigs.
    pub talos_accounts: Seen<Vec<Value>>,
    /// Every TalosCluster.
    pub clusters: Seen<Vec<TalosCluster>>,
    /// Every TalosMachine.
    pub machines: Seen<Vec<TalosMachine>>,
    /// Whether the agent may work in the namespaces of the clusters.
    pub listed: BTreeMap<String, Seen<()>>,
    /// For the commands that are printed.
    pub given: Given,
    /// Details that explain failed checks.
    pub evidence: Evidence,
}

/// Each field is empty if it could not be read.
#[derive(Debug, Default)]
pub struct Evidence {
    /// The pods in the agent's namespace.
    pub pods: Vec<Pod>,
    /// The Nodes of those pods.
    pub nodes: Vec<Node>,
    /// Kind and metadata of the patches and operations that have no status.
    pub without_status: Vec<(&'static str, ObjectMeta)>,
    /// When each talosconfig Secret was last written, by namespace and name.
    pub secrets: BTreeMap<(String, String), Time>,
    /// The cluster's pod subnets.
    pub pod_subnets: Vec<String>,
}

impl Found {
    /// The command of kubectl, for this cluster.
    fn kubectl(&self, words: &str) -> String {
        format!("kubectl {words}{}", self.given.flags())
    }
}

/// How a check came out. What is wrong is told first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum State {
    /// It has to be mended.
    Wrong,
    /// It could not be told.
    Unknown,
    /// All is well.
    Ok,
}

/// One check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Check {
    /// What was looked at.
    pub check: String,
    /// How it came out.
    pub state: State,
    /// The answer.
    pub message: String,
    /// What mends it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<String>,
    /// How long to repeat the check before reporting this result.
    #[serde(skip)]
    pub recheck: Duration,
}

fn check(check: impl Into<String>, state: State, message: impl Into<String>) -> Check {
    Check {
        check: check.into(),
        state,
        message: message.into(),
        commands: Vec::new(),
        recheck: Duration::ZERO,
    }
}

/// A check that is expected to pass soon without any action.
fn starting(name: impl Into<String>, message: impl Into<String>) -> Check {
    Check {
        recheck: Duration::MAX,
        ..check(name, State::Unknown, message)
    }
}

fn is_recent(at: Option<&Time>, seconds: i64, clock: Clock) -> bool {
    at.is_some_and(|at| seconds_between(at, clock.now) < seconds)
}

fn wrong(name: impl Into<String>, message: impl Into<String>, command: String) -> Check {
    Check {
        commands: vec![command],
        ..check(name, State::Wrong, message)
    }
}

/// What this release ships and a cluster may have in an older shape: definitions and roles.
pub fn shipped() -> Vec<Value> {
    let files = [
        include_str!("../../../deploy/crds/talosclusters.yaml"),
        include_str!("../../../deploy/crds/talosconfigpatches.yaml"),
        include_str!("../../../deploy/crds/talosmachines.yaml"),
        include_str!("../../../deploy/crds/talosoperations.yaml"),
        include_str!("../../../deploy/base/agent-rbac.yaml"),
        include_str!("../../../deploy/base/people-rbac.yaml"),
    ];
    files
        .iter()
        .flat_map(|text| serde_saphyr::from_multiple::<Value>(text).unwrap_or_default())
        .filter(|object| {
            let kind = object["kind"].as_str();
            matches!(kind, Some("ClusterRole" | "CustomResourceDefinition"))
        })
        .collect()
}

/// Whether `there` says all that `shipped` does. The API server adds what is default, and leaves
/// out what is empty.
fn covers(there: &Value, shipped: &Value) -> bool {
    match (there, shipped) {
        (_, Value::Object(fields)) => fields.iter().all(|(key, value)| covers(&there[key], value)),
        (_, Value::Array(items)) => {
            let there = there.as_array().map_or(&[][..], Vec::as_slice);
            items
                .iter()
                .all(|item| there.iter().any(|one| covers(one, item)))
        }
        (Value::Number(there), Value::Number(shipped)) => there.as_f64() == shipped.as_f64(),
        _ => there == shipped,
    }
}

/// Every check; what is wrong stands first.
pub fn checks(found: &Found, clock: Clock) -> Vec<Check> {
    // The agent is not ready until the CA exists, so the CA's failure comes first.
    let publisher = pods::diagnose(found, "webhook CA", "ichor-webhook-ca", clock);
    let mut checks: Vec<Check> = publisher.into_iter().chain([agent(found, clock)]).collect();
    let is_broken = checks.iter().any(|c| c.state == State::Wrong);
    let is_starting = checks.iter().any(|c| !c.recheck.is_zero())
        || pods::warms_up(found, names::AGENT_APP, clock);
    checks.extend([in_step(found), webhook(found, is_starting && !is_broken)]);
    checks.extend(authority(found, clock));
    checks.push(gitops(found));
    checks.extend(namespaces(found));
    checks.extend(progress::check(found, clock));
    checks.extend(clusters(found, clock));
    checks.extend(machines(found, clock));
    // A restart helps only pods that have been running and ready for a while.
    let restart = found.kubectl(RESTART);
    for check in &mut checks {
        if is_broken {
            check.commands.retain(|command| *command != restart);
            check.recheck = Duration::ZERO;
        } else if is_starting && check.commands.contains(&restart) {
            *check = starting(&check.check, &check.message);
        }
    }
    checks.sort_by_key(|check| check.state);
    checks
}

/// The lines that a person reads.
pub fn lines(checks: &[Check]) -> Vec<String> {
    let mut lines = Vec::new();
    for check in checks {
        let state = match check.state {
            State::Wrong => "WRONG",
            State::Unknown => "unknown",
            State::Ok => "ok",
        };
        let mut message = check.message.lines();
        let first = message.next().unwrap_or_default();
        lines.push(format!("{state:<9}{}: {first}", check.check));
        let rest = message.chain(check.commands.iter().map(String::as_str));
        lines.extend(rest.map(|line| format!("{:9}{line}", "")));
    }
    lines
}

/// `v1.2.3`, alone or as the tag of an image, as numbers.
fn version(text: &str) -> Option<Vec<u64>> {
    let tag = text.split('@').next()?.rsplit(':').next()?;
    let numbers = tag.strip_prefix('v')?.split('-').next()?;
    numbers.split('.').map(|n| n.parse().ok()).collect()
}

fn image(agent: &Deployment) -> &str {
    let image = agent_container(agent).and_then(|c| c.image.as_deref());
    image.unwrap_or_default()
}

/// The command that renews the older one of plugin and cluster.
fn renew(found: &Found) -> String {
    match &found.agent {
        Ok(Some(agent)) if version(image(agent)) > version(OWN) => {
            "kubectl krew upgrade ichor".to_owned()
        }
        _ => found.kubectl(INSTALL),
    }
}

fn agent(found: &Found, clock: Clock) -> Check {
    const NAME: &str = "agent";
    let agent = match &found.agent {
        Ok(Some(agent)) => agent,
        Ok(None) => return wrong(NAME, "it is not installed", found.kubectl(INSTALL)),
        Err(why) => return check(NAME, State::Unknown, why),
    };
    let wanted = agent.spec.as_ref().and_then(|s| s.replicas).unwrap_or(1);
    let ready = agent.status.as_ref().and_then(|s| s.ready_replicas);
    let ready = ready.unwrap_or_default();
    let image = image(agent);
    let told = format!("{image}, {ready} of {wanted} pods are ready");
    if wanted == 0 {
        let scale = "scale -n ichor-system deployment/ichor-agent --replicas=2";
        return wrong(
            NAME,
            "it is switched off: its Deployment has no replicas",
            found.kubectl(scale),
        );
    }
    if ready < wanted {
        if let Some(pod) = pods::diagnose(found, NAME, names::AGENT_APP, clock) {
            return Check {
                message: format!("{told}: {}", pod.message),
                ..pod
            };
        }
        // The pods do not exist yet, or the Deployment's status lags behind them.
        let created = agent.metadata.creation_timestamp.as_ref();
        if is_recent(created, pods::STARTUP, clock)
            || pods::warms_up(found, names::AGENT_APP, clock)
        {
            return starting(NAME, told);
        }
        return wrong(
            NAME,
            told,
            found.kubectl("describe -n ichor-system deployment/ichor-agent"),
        );
    }
    let theirs = version(image);
    if theirs.is_some() && theirs != version(OWN) {
        let told = format!("{image}, and this plugin is {OWN}");
        return wrong(NAME, told, renew(found));
    }
    check(NAME, State::Ok, told)
}

fn in_step(found: &Found) -> Check {
    const NAME: &str = "resources and roles";
    let mut others = Vec::new();
    for (shipped, there) in &found.shipped {
        match there {
            Ok(Some(there)) if covers(there, shipped) => {}
            Ok(_) => others.push(shipped["metadata"]["name"].as_str().unwrap_or_default()),
            Err(why) => return check(NAME, State::Unknown, why),
        }
    }
    if others.is_empty() {
        return check(NAME, State::Ok, "those of this plugin's release");
    }
    let told = format!("missing, or of another release: {}", others.join(", "));
    wrong(NAME, told, renew(found))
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

fn webhook(found: &Found, is_starting: bool) -> Check {
    const NAME: &str = "webhook";
    let webhook = match &found.webhook {
        Ok(Some(webhook)) => webhook,
        Ok(None) => {
            let told = "it is not configured, so nothing is guarded";
            return wrong(NAME, told, found.kubectl(INSTALL));
        }
        Err(why) => return check(NAME, State::Unknown, why),
    };
    let mut clients = webhook.webhooks.iter().flatten().map(|w| &w.client_config);
    if clients.any(|client| client.ca_bundle.as_ref().is_none_or(|ca| ca.0.is_empty())) {
        let told = "its configuration has no CA bundle, so the API server does not trust it";
        if is_starting {
            return starting(NAME, told);
        }
        return wrong(NAME, told, found.kubectl(publisher(webhook)));
    }
    match &found.silence {
        Ok(None) => check(NAME, State::Ok, "it answers the API server"),
        Ok(Some(why)) => wrong(
            NAME,
            format!("the API server cannot ask it: {why}"),
            found.kubectl(RESTART),
        ),
        Err(why) => check(NAME, State::Unknown, why),
    }
}

/// How long a certificate is still good, and whether that leaves time to renew it by hand.
fn lasts(until: i64, clock: Clock) -> (State, String) {
    let left = until - clock.now.as_second();
    if left <= 0 {
        return (State::Wrong, format!("expired {} ago", human(-left)));
    }
    let state = if left < 7 * DAY {
        State::Wrong
    } else {
        State::Ok
    };
    (state, format!("valid for {}", human(left)))
}

/// The webhook's authority. Nothing where there is none to be seen: the webhook's check says so.
fn authority(found: &Found, clock: Clock) -> Option<Check> {
    let webhook = found.webhook.as_ref().ok()?.as_ref()?;
    let bundle = webhook
        .webhooks
        .as_ref()?
        .first()?
        .client_config
        .ca_bundle
        .as_ref()?;
    let expiry = |pem: Pem| Some(pem.parse_x509().ok()?.validity().not_after.timestamp());
    let certificates = Pem::iter_from_buffer(&bundle.0).filter_map(Result::ok);
    let (state, message) = lasts(certificates.filter_map(expiry).max()?, clock);
    let mut check = check("webhook's certificates", state, message);
    if state == State::Wrong {
        check.commands.push(found.kubectl(publisher(webhook)));
    }
    Some(check)
}

fn gitops(found: &Found) -> Check {
    const NAME: &str = "Argo CD and Flux";
    let accounts = match &found.gitops {
        Ok(accounts) => accounts.iter().flatten(),
        Err(why) => return check(NAME, State::Unknown, why),
    };
    let writes = |name: &str| {
        let controllers = [
            "application-controller",
            "kustomize-controller",
            "helm-controller",
        ];
        controllers
            .iter()
            .any(|controller| name.ends_with(controller))
    };
    let users: Vec<String> = accounts
        .map(|account| (namespace_of(&account.metadata), name_of(&account.metadata)))
        .filter(|(_, name)| writes(name))
        .map(|(namespace, name)| format!("system:serviceaccount:{namespace}:{name}"))
        .collect();
    if users.is_empty() {
        return check(NAME, State::Ok, "neither is here");
    }
    let Ok(Some(agent)) = &found.agent else {
        return check(
            NAME,
            State::Unknown,
            "whom the agent lets through is not to be seen",
        );
    };
    let env = agent_container(agent).and_then(|c| c.env.as_ref());
    let exempt = env.into_iter().flatten().find(|env| env.name == EXEMPT);
    let exempt = exempt
        .and_then(|env| env.value.as_deref())
        .unwrap_or_default();
    let is_missing = |user: &&String| !exempt.split(',').any(|one| one == *user);
    let missing: Vec<&str> = users
        .iter()
        .filter(is_missing)
        .map(String::as_str)
        .collect();
    if missing.is_empty() {
        return check(
            NAME,
            State::Ok,
            format!("let through: {}", users.join(", ")),
        );
    }
    // No command: whoever may create a ServiceAccount can give it such a name.
    let told = format!(
        "not let through, so that syncs may be refused: {}. If they are yours, name them in the chart's gitopsAccounts or in your overlay",
        missing.join(", ")
    );
    check(NAME, State::Wrong, told)
}

fn namespaces(found: &Found) -> Vec<Check> {
    let of = |(namespace, listed): (&String, &Seen<()>)| {
        let name = format!("namespace {namespace}");
        match listed {
            Ok(Some(())) => check(name, State::Ok, "the agent may work there"),
            Ok(None) => wrong(
                name,
                "the agent has no Role there, and may not read its Secrets",
                found.kubectl(&format!(
                    "ichor init --only-namespace --apply -n {namespace}"
                )),
            ),
            Err(why) => check(name, State::Unknown, why),
        }
    };
    found.listed.iter().map(of).collect()
}

fn clusters(found: &Found, clock: Clock) -> Vec<Check> {
    let clusters = match &found.clusters {
        Ok(clusters) => clusters.iter().flatten(),
        Err(why) => return vec![check("clusters", State::Unknown, why)],
    };
    // Where the agent may not read the talosconfig, the namespace's check says so.
    let listed = |c: &&TalosCluster| found.listed.get(namespace_of(&c.metadata)) != Some(&Ok(None));
    let check = |cluster| talosconfig(found, cluster, clock);
    clusters.filter(listed).map(check).collect()
}

/// Whether the agent reports the cluster's talosconfig as unusable or about to expire.
pub fn needs_credentials(cluster: &TalosCluster, clock: Clock) -> bool {
    cluster.status.as_ref().is_some_and(|status| {
        let invalid = ClusterReason::CredentialsInvalid.as_str();
        let expiry = status.talosconfig_expires_at.as_ref();
        find_condition(&status.conditions, READY).is_some_and(|c| c.reason == invalid)
            || expiry.is_some_and(|at| lasts(at.0.as_second(), clock).0 == State::Wrong)
    })
}

fn talosconfig(found: &Found, cluster: &TalosCluster, clock: Clock) -> Check {
    let (namespace, name) = (namespace_of(&cluster.metadata), name_of(&cluster.metadata));
    let title = format!("talosconfig of {name} in {namespace}");
    let status = cluster.status.clone().unwrap_or_default();
    let refused = find_condition(&status.conditions, READY)
        .filter(|ready| ready.reason == ClusterReason::CredentialsInvalid.as_str());
    let secret = &cluster.spec.talos.credentials_secret_ref.name;
    let mut accounts = found.talos_accounts.iter().flatten().flatten();
    let is_own = |account: &&Value| {
        let metadata = &account["metadata"];
        metadata["namespace"] == namespace && metadata["name"] == secret.as_str()
    };
    let account = accounts.find(is_own);
    let machines = found.machines.iter().flatten().flatten().filter(|machine| {
        namespace_of(&machine.metadata) == namespace
            && machine.spec.cluster_ref.name == name
            && machine.is_control_plane()
            && machine.spec.approved
    });
    let control_planes: Vec<_> = machines.map(|m| m.spec.address.as_str()).collect();
    let flags = found.given.flags();
    // Reported even while the talosconfig is valid: it expires within hours.
    if let Some(rejection) =
        account.and_then(|a| talos_account::rejection(a, &control_planes, &flags))
    {
        return Check {
            commands: rejection.commands,
            recheck: TALOS_RESYNC,
            ..check(title, State::Wrong, rejection.message)
        };
    }
    let (state, message) = match (refused, &status.talosconfig_expires_at) {
        (Some(refused), _) => (State::Wrong, refused.message.clone()),
        (None, None) => return check(title, State::Unknown, "the agent has not read it yet"),
        (None, Some(at)) => match lasts(at.0.as_second(), clock) {
            // Talos renews its own, which live for hours.
            (_, message) if account.is_some() && at.0 > clock.now => (State::Ok, message),
            other => other,
        },
    };
    if state == State::Wrong {
        let written = found
            .evidence
            .secrets
            .get(&(namespace.to_owned(), secret.clone()));
        if is_recent(written, RELOAD, clock) {
            return starting(
                title,
                format!("Secret {secret} was just written, and the agent has not accepted it yet"),
            );
        }
        if account.is_none() {
            return Check {
                commands: advice::new_talosconfig(namespace, secret, &control_planes, &flags),
                ..check(title, state, message)
            };
        }
        let describe = format!("describe serviceaccounts.talos.dev {secret} -n {namespace}");
        return Check {
            recheck: TALOS_RESYNC,
            ..wrong(title, message, found.kubectl(&describe))
        };
    }
    match status.etcd.and_then(|etcd| etcd.observed_at) {
        Some(at) if seconds_between(&at, clock.now) > ETCD_STALE_AFTER => {
            let told = format!("{message}, but the agent last looked {}", clock.ago(&at));
            wrong(title, told, found.kubectl(RESTART))
        }
        _ => check(title, state, message),
    }
}

/// Whether the machine's cluster became Ready so recently that the machine's status may be older.
fn has_new_credentials(found: &Found, machine: &TalosMachine, clock: Clock) -> bool {
    found.clusters.iter().flatten().flatten().any(|cluster| {
        let ready = cluster
            .status
            .as_ref()
            .and_then(|s| find_condition(&s.conditions, READY));
        cluster.metadata.namespace == machine.metadata.namespace
            && name_of(&cluster.metadata) == machine.spec.cluster_ref.name
            && is_recent(ready.map(|c| &c.last_transition_time), RELOAD, clock)
    })
}

fn machines(found: &Found, clock: Clock) -> Vec<Check> {
    const NAME: &str = "machines";
    let machines = match &found.machines {
        Ok(machines) => machines.iter().flatten(),
        Err(why) => return vec![check(NAME, State::Unknown, why)],
    };
    let machines: Vec<_> = machines
        .filter(|m| m.spec.approved && !m.is_being_deleted())
        .collect();
    if machines.is_empty() {
        return vec![wrong(
            NAME,
            "none is declared",
            found.kubectl("ichor init --apply"),
        )];
    }
    let mut checks = Vec::new();
    let mut unasked = false;
    let clusters = found.clusters.iter().flatten().flatten();
    let accepted: Vec<_> = clusters
        .filter(|cluster| advice::is_ready(cluster))
        .map(|cluster| (namespace_of(&cluster.metadata), name_of(&cluster.metadata)))
        .collect();
    for machine in &machines {
        let (namespace, name) = (namespace_of(&machine.metadata), name_of(&machine.metadata));
        let title = format!("machine {name} in {namespace}");
        let Some(ready) = machine.condition(READY) else {
            checks.push(check(
                title,
                State::Unknown,
                "the agent has not looked at it yet",
            ));
            continue;
        };
        let pods = machine
            .unready_control_plane()
            .filter(|_| ready.status == ConditionStatus::True);
        let ready = pods.unwrap_or(ready);
        let reason = MachineReadyReason::parse(&ready.reason);
        if ready.status == ConditionStatus::True
            || (reason == Some(MachineReadyReason::CredentialsInvalid)
                && !accepted.contains(&(namespace, &machine.spec.cluster_ref.name)))
        {
            // The talosconfig has a check of its own.
            unasked |= ready.status != ConditionStatus::True;
            continue;
        }
        let is_outdated = reason == Some(MachineReadyReason::CredentialsInvalid)
            && has_new_credentials(found, machine, clock);
        checks.push(if is_outdated {
            starting(
                title,
                "the agent has not reached it with the new talosconfig yet",
            )
        } else if reachability::is_cut_off(machine) {
            let rule = reachability::firewall_rule(&found.evidence.pod_subnets);
            let told = format!(
                "its Node is Ready, but the agent cannot reach its Talos API: {}.\n{rule}",
                ready.message
            );
            wrong(
                title,
                told,
                format!("talosctl -n {} edit machineconfig", machine.spec.address),
            )
        } else if reason == Some(MachineReadyReason::NodeUnreachable) {
            let told = format!(
                "{}. If it answers you, let the agent's pods reach it",
                ready.message
            );
            let command = format!("talosctl -n {} version", machine.spec.address);
            wrong(title, told, command)
        } else {
            let command = found.kubectl(&format!("ichor why {name} -n {namespace}"));
            wrong(title, &ready.message, command)
        });
    }
    if checks.is_empty() && !unasked {
        let told = "the agent reaches them, and they are healthy";
        checks.push(check(NAME, State::Ok, told));
    }
    checks
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{ago, clock, cluster, control_plane};

    const ARGO: &str = "system:serviceaccount:argocd:argocd-application-controller";

    fn from<T: serde::de::DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    fn account(namespace: &str, name: &str) -> ServiceAccount {
        from(json!({"metadata": {"namespace": namespace, "name": name}}))
    }

    fn certificate_authority() -> k8s_openapi::ByteString {
        let mut params = rcgen::CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(2026, 1, 1);
        params.not_after = rcgen::date_time_ymd(2027, 1, 1);
        let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap());
        k8s_openapi::ByteString(certificate.unwrap().pem().into_bytes())
    }

    /// An installation with which all is well.
    fn well() -> Found {
        let container = json!({"name": "agent", "image": format!("ghcr.io/maesh-dev/ichor-agent:{OWN}"),
            "env": [{"name": EXEMPT, "value": ARGO}]});
        let agent = json!({
            "spec": {"replicas": 2, "selector": {}, "template": {"spec": {"containers": [container]}}},
            "status": {"readyReplicas": 2},
        });
        let webhook = json!({"webhooks": [{"name": "gate", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "clientConfig": {"caBundle": certificate_authority()}}]});
        let mut demo = cluster(&["cp-1"]);
        demo.status.as_mut().unwrap().talosconfig_expires_at = Some(ago(-265 * DAY));
        Found {
            agent: Ok(Some(from(agent))),
            shipped: shipped()
                .into_iter()
                .map(|one| (one.clone(), Ok(Some(one))))
                .collect(),
            webhook: Ok(Some(from(webhook))),
            silence: Ok(None),
            gitops: Ok(Some(vec![
                account("argocd", "argocd-application-controller"),
                account("argocd", "argocd-server"),
            ])),
            talos_accounts: Ok(None),
            clusters: Ok(Some(vec![demo])),
            machines: Ok(Some(vec![control_plane("cp-1")])),
            listed: [("default".to_owned(), Ok(Some(())))].into(),
            given: Given::default(),
            evidence: Evidence::default(),
        }
    }

    #[test]
    fn an_installation_with_which_all_is_well() {
        let expected = format!(
            "\
ok       agent: ghcr.io/maesh-dev/ichor-agent:{OWN}, 2 of 2 pods are ready
ok       resources and roles: those of this plugin's release
ok       webhook: it answers the API server
ok       webhook's certificates: valid for 213d
ok       Argo CD and Flux: let through: {ARGO}
ok       namespace default: the agent may work there
ok       talosconfig of demo in default: valid for 265d
ok       machines: the agent reaches them, and they are healthy"
        );
        assert_eq!(lines(&checks(&well(), clock())).join("\n"), expected);
    }

    #[test]
    fn what_is_wrong_comes_first_with_the_command_that_mends_it() {
        fn there<T>(seen: &mut Seen<T>) -> &mut T {
            seen.as_mut().unwrap().as_mut().unwrap()
        }
        fn status(found: &mut Found) -> &mut ichor_api::TalosClusterStatus {
            there(&mut found.clusters)[0].status.as_mut().unwrap()
        }
        type Fault = fn(&mut Found);
        let faults: [(Fault, &str, &str); 13] = [
            (
                |f| f.agent = Ok(None),
                "agent: it is not installed",
                INSTALL,
            ),
            (
                |f| there(&mut f.agent).status = None,
                "0 of 2 pods are ready",
                "describe -n ichor-system deployment/ichor-agent",
            ),
            (
                |f| {
                    let spec = there(&mut f.agent).spec.as_mut().unwrap();
                    let image = "registry:5000/agent:v99.0.0@sha256:0";
                    spec.template.spec.as_mut().unwrap().containers[0].image = Some(image.into());
                },
                "and this plugin is v",
                "kubectl krew upgrade ichor",
            ),
            (
                |f| f.shipped[0].1 = Ok(Some(json!({"kind": "CustomResourceDefinition"}))),
                "of another release: talosclusters.ichor.maesh.dev",
                INSTALL,
            ),
            (|f| f.webhook = Ok(None), "nothing is guarded", INSTALL),
            (
                |f| {
                    let webhooks = there(&mut f.webhook).webhooks.as_mut().unwrap();
                    webhooks[0].client_config.ca_bundle = None;
                },
                "no CA bundle",
                "deployment/ichor-webhook-ca",
            ),
            (
                |f| f.silence = Ok(Some("no endpoints".into())),
                "cannot ask it: no endpoints",
                RESTART,
            ),
            (
                |f| f.gitops = Ok(Some(vec![account("flux", "kustomize-controller")])),
                "not let through",
                "",
            ),
            (
                |f| f.listed = [("default".to_owned(), Ok(None))].into(),
                "namespace default: the agent has no Role",
                "kubectl ichor init --only-namespace --apply -n default",
            ),
            (
                |f| f.machines = Ok(None),
                "none is declared",
                "kubectl ichor init --apply",
            ),
            (
                |f| status(f).talosconfig_expires_at = Some(ago(3 * DAY)),
                "talosconfig of demo in default: expired 3d ago",
                "talosctl -n 192.0.2.1 config new --roles os:admin ichor.talosconfig",
            ),
            (
                |f| status(f).etcd.as_mut().unwrap().observed_at = Some(ago(600)),
                "the agent last looked 10m ago",
                RESTART,
            ),
            (
                |f| {
                    let status = there(&mut f.machines)[0].status.as_mut().unwrap();
                    status.conditions[0].status = ConditionStatus::False;
                    status.conditions[0].reason = "NodeUnreachable".into();
                    status.conditions[0].message = "connection refused".into();
                },
                "machine cp-1 in default: connection refused",
                "talosctl -n 192.0.2.1 version",
            ),
        ];
        for (fault, told, command) in faults {
            let mut found = well();
            fault(&mut found);
            let lines = lines(&checks(&found, clock()));
            assert!(lines[0].starts_with("WRONG"), "{lines:#?}");
            assert!(lines[0].contains(told), "{told}: {lines:#?}");
            assert!(lines[1].contains(command), "{command}: {lines:#?}");
        }
    }

    #[test]
    fn what_may_not_be_seen_is_not_taken_for_well() {
        let mut found = well();
        found.gitops = Err("User \"eve\" cannot list resource \"serviceaccounts\"".into());
        let checks = checks(&found, clock());
        assert_eq!(
            (checks[0].state, checks[1].state),
            (State::Unknown, State::Ok)
        );
        assert!(checks[0].message.contains("eve"));
    }

    #[test]
    fn a_talosconfig_is_renewed_by_hand_in_time_unless_talos_does_it() {
        let mut found = well();
        let state = |found: &Found| clusters(found, clock())[0].clone();
        let expire = |found: &mut Found, left: i64| {
            let cluster = &mut found.clusters.as_mut().unwrap().as_mut().unwrap()[0];
            cluster.status.as_mut().unwrap().talosconfig_expires_at = Some(ago(-left));
        };
        expire(&mut found, 3600);
        assert_eq!(state(&found).state, State::Wrong);
        let mut account = json!({"metadata": {"namespace": "default", "name": "talos"}});
        found.talos_accounts = Ok(Some(vec![account.clone()]));
        assert_eq!(state(&found).state, State::Ok);
        expire(&mut found, 0);
        assert_eq!(state(&found).state, State::Wrong);
        account["status"] = json!({"failureReason": "namespace is not allowed"});
        found.talos_accounts = Ok(Some(vec![account]));
        let check = state(&found);
        assert!(check.message.contains("namespace is not allowed"));
        assert!(
            check.commands[0].contains("kubernetesTalosAPIAccess"),
            "{check:?}"
        );
    }

    #[test]
    fn what_the_api_server_adds_or_leaves_out_is_no_difference_and_what_is_missing_is() {
        let shipped =
            json!({"rules": [{"verbs": ["get", "list"], "minimum": 0.0, "properties": {}}]});
        let there = json!({"rules": [{"verbs": ["x"]}, {"verbs": ["list", "get"], "minimum": 0}], "status": {}});
        assert!(covers(&there, &shipped));
        assert!(!covers(
            &json!({"rules": [{"verbs": ["get"], "minimum": 0}]}),
            &shipped
        ));
        assert!(self::shipped().len() > 8);
    }
}
