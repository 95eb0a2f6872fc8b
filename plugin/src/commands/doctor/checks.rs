//! The checks of `doctor`, each with its result and the commands that fix it.

mod admission;
mod backup;
mod bases;
mod changes;
mod credentials;
mod election;
mod etcd;
mod health_checks;
mod installation;
mod installer;
mod machines;
mod pods;
mod progress;
mod restore;
mod storage;
mod syncs;
#[cfg(test)]
mod tests;
mod tuppr;
mod versions;

use std::collections::BTreeMap;
use std::time::Duration;

use ichor_api::rollout::HealthCheck;
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_diagnosis::Given;
use ichor_diagnosis::age::{Clock, human, seconds_between};
use ichor_text::printable;
use ichor_text::shell::Command;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::Serialize;
use serde_json::Value;

use self::admission::{authority, gitops, webhook};
use self::credentials::{clusters, namespaces};
use self::installation::{agent, in_step};
use self::machines::machines;
use crate::client::resources::{name_of, namespace_of};
use crate::plan::bases::JoinSecret;

pub use self::changes::{is_stopped_change, stopped_changes};
pub use self::credentials::needs_credentials;
pub use self::health_checks::Access;
pub use self::installation::shipped;
pub use self::syncs::PausedSync;

const OWN: &str = concat!("v", env!("CARGO_PKG_VERSION"));
const INSTALL: &str = concat!(
    "apply -f https://github.com/maesh-dev/ichor/releases/download/v",
    env!("CARGO_PKG_VERSION"),
    "/install.yaml"
);
const RESTART: &str = "rollout restart -n ichor-system deployment/ichor-agent";
/// The agent's environment variable that lists the GitOps service accounts.
const EXEMPT: &str = "ICHOR_OVERRIDE_EXEMPT_USERS";
const DAY: i64 = 86_400;
/// Seconds until the agent uses new credentials: it caches them for 60 and reconciles every 30.
const RELOAD: i64 = 90;

/// The result of a read: `Ok(None)` if the object is absent, `Err` with the reason if forbidden.
pub type Seen<T> = Result<Option<T>, String>;

/// The objects of a list. Empty if the list is absent or forbidden.
pub fn items<T>(list: &Seen<Vec<T>>) -> &[T] {
    list.iter().flatten().next().map_or(&[], Vec::as_slice)
}

/// The state read from the API server.
#[derive(Debug)]
pub struct Found {
    pub agent: Seen<Deployment>,
    /// Each object from [`shipped`], with its installed counterpart.
    pub shipped: Vec<(Value, Seen<Value>)>,
    pub webhook: Seen<ValidatingWebhookConfiguration>,
    /// Why the API server cannot call the webhook, if it cannot.
    pub silence: Seen<String>,
    /// ServiceAccounts of Argo CD and Flux.
    pub gitops: Seen<Vec<ServiceAccount>>,
    /// The Talos ServiceAccounts, for which Talos generates talosconfigs.
    pub talos_accounts: Seen<Vec<Value>>,
    pub clusters: Seen<Vec<TalosCluster>>,
    pub machines: Seen<Vec<TalosMachine>>,
    /// Whether the agent has access to each namespace that contains a cluster.
    pub listed: BTreeMap<String, Seen<()>>,
    /// The agent's access to the objects of each rollout health check.
    pub health_checks: Vec<(HealthCheck, Access)>,
    /// The connection flags for suggested commands.
    pub given: Given,
    /// Details that explain failed checks.
    pub evidence: Evidence,
}

/// Each field is empty if it could not be read.
#[derive(Debug, Default)]
pub struct Evidence {
    /// The pods in the agent's namespace.
    pub pods: Vec<Pod>,
    /// The Lease that the leading agent renews.
    pub election: Option<Lease>,
    /// Whether no agent leads, and the log of one ends with a write that etcd rejected for lack of space.
    pub is_etcd_full: bool,
    /// The Nodes of those pods.
    pub nodes: Vec<Node>,
    /// Kind and metadata of the patches and operations that have no status.
    pub without_status: Vec<(&'static str, ObjectMeta)>,
    /// When each talosconfig Secret was last written, by namespace and name.
    pub secrets: BTreeMap<(String, String), Time>,
    /// The join Secrets of migrated clusters.
    pub bases: Vec<JoinSecret>,
    /// The replicated storage of the agent's own cluster.
    pub storage: Option<Result<ichor_storage::Recovery, crate::plan::storage::Unchecked>>,
    /// Why the join Secret of a cluster is unusable, by the cluster's namespace and name.
    pub unusable_bases: BTreeMap<(String, String), String>,
    /// The damaged machines and the stopped operations.
    pub changes: Vec<Check>,
    /// The paused owners of overridden objects.
    pub paused_syncs: std::collections::BTreeSet<PausedSync>,
    /// The upgrade objects of tuppr.
    pub tuppr: Vec<String>,
    /// The cluster's pod subnets.
    pub pod_subnets: Vec<String>,
}

impl Found {
    fn clusters(&self) -> std::slice::Iter<'_, TalosCluster> {
        items(&self.clusters).iter()
    }

    fn machines(&self) -> std::slice::Iter<'_, TalosMachine> {
        items(&self.machines).iter()
    }

    /// The cluster of `machine`.
    fn cluster_of(&self, machine: &TalosMachine) -> Option<&TalosCluster> {
        self.clusters().find(|cluster| {
            cluster.metadata.namespace == machine.metadata.namespace
                && name_of(&cluster.metadata) == machine.spec.cluster_ref.name
        })
    }

    /// Builds a kubectl command for this cluster.
    fn kubectl(&self, words: &'static str) -> String {
        self.command(Command::new("kubectl").words(words))
    }

    /// Appends the connection flags.
    fn command(&self, command: Command) -> String {
        format!("{command}{}", self.given.flags())
    }
}

/// The result of a check. Failures sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum State {
    /// The check found a problem that must be fixed.
    Wrong,
    /// The result could not be determined.
    Unknown,
    /// The check found a risk that does not change the exit code.
    Warning,
    Ok,
}

/// One check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Check {
    #[expect(clippy::struct_field_names, reason = "the name in the JSON output")]
    pub check: String,
    pub state: State,
    pub message: String,
    /// The commands that fix the problem.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<String>,
    /// How long to repeat the check before reporting this result.
    #[serde(skip)]
    pub recheck: Duration,
}

impl Check {
    fn with_commands(mut self, commands: impl IntoIterator<Item = String>) -> Self {
        self.commands.extend(commands);
        self
    }

    /// Adds a line to the message.
    fn with_hint(mut self, hint: &str) -> Self {
        self.message = format!("{}.\n{}", self.message, printable(hint));
        self
    }
}

fn check(check: impl Into<String>, state: State, message: impl Into<String>) -> Check {
    Check {
        check: printable(&check.into()).into_owned(),
        state,
        message: printable(&message.into()).into_owned(),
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
    check(name, State::Wrong, message).with_commands([command])
}

fn warning(name: impl Into<String>, message: impl Into<String>) -> Check {
    check(name, State::Warning, message)
}

fn passed(name: impl Into<String>, message: impl Into<String>) -> Check {
    check(name, State::Ok, message)
}

/// The name of a check of one object, such as `etcd of demo in default`.
fn title_of(subject: &str, object: &ObjectMeta) -> String {
    format!("{subject} {} in {}", name_of(object), namespace_of(object))
}

/// Runs every check. Failures are listed first.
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
    checks.extend(found.evidence.paused_syncs.iter().map(syncs::paused));
    checks.extend(namespaces(found));
    checks.extend(progress::check(found, clock));
    checks.extend(clusters(found, clock));
    checks.extend(etcd::checks(found, clock));
    let backups = |cluster| backup::of_cluster(found, cluster, clock);
    checks.extend(found.clusters().map(backups));
    checks.extend(restore::holds(found, clock));
    for (health, access) in &found.health_checks {
        checks.push(health_checks::report(found, health, access));
    }
    checks.extend(health_checks::results(found, clock));
    for secret in &found.evidence.bases {
        checks.extend(bases::checks(found, secret));
    }
    checks.extend(bases::rebuilds(found));
    checks.extend(storage::checks(found));
    checks.extend(versions::newer(found));
    checks.extend(versions::lost_extensions(found));
    checks.extend_from_slice(&found.evidence.changes);
    checks.extend(tuppr::conflict(found));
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

/// Renders the checks as text.
pub fn lines(checks: &[Check]) -> Vec<String> {
    let mut lines = Vec::new();
    for check in checks {
        let state = match check.state {
            State::Wrong => "WRONG",
            State::Unknown => "unknown",
            State::Warning => "warning",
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

/// Reports how long a certificate remains valid, and whether that leaves time for a manual renewal.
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
