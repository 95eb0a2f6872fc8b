//! Runs `spec.rollout.healthChecks` against the managed cluster.
//!
//! Users who can read Ichor's status may have no access to the checked objects, so messages repeat
//! only what the check itself says.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ichor_api::TalosCluster;
use ichor_api::common::one_line;
use ichor_api::conditions::RolloutReason::{HealthCheckFailed, HealthCheckForbidden};
use ichor_api::health::HealthCheckFailure;
use ichor_api::rollout::HealthCheck;
use ichor_gates::expression::EvaluationError;
use ichor_gates::health::{Collection, HealthCheckError, compile};
use ichor_rollout::FailedCheck;
use ichor_rollout::standing::Check;
use ichor_text::printable;
use kube::Client;
use kube::api::{Api, DynamicObject, ListParams};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Only one page of objects is in memory at a time.
const PAGE: u32 = 100;

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("its {0}")]
    Invalid(#[from] HealthCheckError),
    #[error("the cluster does not serve this apiVersion and kind")]
    UnknownKind,
    #[error("the agent is not allowed to list these objects")]
    Forbidden,
    #[error("the API server responded with status {0}")]
    Status(u16),
    #[error("the API server is unreachable or its response is invalid")]
    Unreachable,
    #[error("it did not finish within {TIMEOUT:?}")]
    Unfinished,
    #[error("no object matches, and allowEmpty is not set")]
    NoMatch,
    #[error("{0:?} is false")]
    False(String),
    #[error(
        "it selects the Kustomization of this TalosCluster, which has wait: true and so is not Ready while Ichor's work is pending"
    )]
    Cycle,
    #[error("the expression cannot be evaluated, because {0}")]
    Evaluation(#[from] EvaluationError),
}

/// Drops the error's text, because conversion and decoding errors quote objects.
impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) if status.code == 403 => Self::Forbidden,
            kube::Error::Api(status) => Self::Status(status.code),
            _ => Self::Unreachable,
        }
    }
}

/// Runs all checks.
pub async fn failures(managed: &Client, cluster: &TalosCluster) -> Vec<FailedCheck> {
    let checks = cluster.rollout().health_checks.iter().enumerate();
    let results = join_all(checks.map(|(index, check)| async move {
        let failure = evaluate(managed, cluster, check).await.err()?;
        let mut stored = HealthCheckFailure::default();
        let message = format!(
            "{}: {failure}{}",
            name(index, check),
            correction(&failure, cluster)
        );
        stored.message = one_line(&printable(&message), 2048);
        stored.needs_correction = matches!(
            failure,
            Failure::Invalid(_) | Failure::UnknownKind | Failure::Forbidden | Failure::Cycle
        );
        let reason = match failure {
            Failure::Forbidden => HealthCheckForbidden,
            _ => HealthCheckFailed,
        };
        stored.digest = check.digest();
        Some(FailedCheck { reason, stored })
    }));
    results.await.into_iter().flatten().collect()
}

fn name(index: usize, check: &HealthCheck) -> String {
    format!("health check spec.rollout.healthChecks[{index}] ({check})")
}

async fn evaluate(
    managed: &Client,
    cluster: &TalosCluster,
    check: &HealthCheck,
) -> Result<(), Failure> {
    let result = tokio::time::timeout(TIMEOUT, Box::pin(run(managed, cluster, check))).await;
    result.unwrap_or(Err(Failure::Unfinished))
}

/// Whether `object` is the Flux Kustomization that applies `cluster`, and waits for its objects.
fn waits_for(cluster: &TalosCluster, check: &HealthCheck, object: &DynamicObject) -> bool {
    let label = |key| cluster.metadata.labels.as_ref()?.get(key);
    check.kind == "Kustomization"
        && cluster.is_local()
        && object.data["spec"]["wait"] == true
        && label("kustomize.toolkit.fluxcd.io/name") == object.metadata.name.as_ref()
        && label("kustomize.toolkit.fluxcd.io/namespace") == object.metadata.namespace.as_ref()
}

/// Runs the checks whose digests `which` selects.
pub async fn results(
    managed: &Client,
    cluster: &TalosCluster,
    which: impl Fn(&String) -> bool,
) -> Vec<Check> {
    let mut results = Vec::new();
    for (index, check) in cluster.rollout().health_checks.iter().enumerate() {
        if which(&check.digest()) {
            results.push(Check {
                digest: check.digest(),
                passes: match evaluate(managed, cluster, check).await {
                    Ok(()) => Some(true),
                    Err(Failure::False(_) | Failure::NoMatch | Failure::Evaluation(_)) => {
                        Some(false)
                    }
                    Err(_) => None,
                },
                message: format!("{} fails", name(index, check)),
            });
        }
    }
    results
}

async fn run(managed: &Client, cluster: &TalosCluster, check: &HealthCheck) -> Result<(), Failure> {
    // Admission fails open for some users, so the stored check may be invalid.
    let expression = Arc::new(compile(check)?);
    let Collection {
        resource,
        namespace,
    } = Collection::discover(managed, check)
        .await?
        .ok_or(Failure::UnknownKind)?;
    let api: Api<DynamicObject> = match &namespace {
        Some(namespace) => Api::namespaced_with(managed.clone(), namespace, &resource),
        None => Api::all_with(managed.clone(), &resource),
    };
    let mut params = ListParams {
        label_selector: check.selector.clone(),
        field_selector: check
            .name
            .as_ref()
            .map(|name| format!("metadata.name={name}")),
        ..ListParams::default().limit(PAGE)
    };
    let mut result = check.allow_empty.then_some(()).ok_or(Failure::NoMatch);
    loop {
        let page = api.list(&params).await?;
        for mut object in page.items {
            object.metadata.managed_fields = None;
            let (expression, is_own) = (expression.clone(), waits_for(cluster, check, &object));
            // An expensive expression must not delay the renewal of Leases.
            let passes = ichor_clock::blocking::spawn(move || expression.evaluate(&json!(object)));
            if !passes.await.map_err(|_| Failure::Unfinished)?? {
                return Err(if is_own {
                    Failure::Cycle
                } else {
                    Failure::False(check.expression.trim().to_owned())
                });
            }
            result = Ok(());
        }
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return result;
        }
    }
}

/// The correction that a check needs before it can pass.
fn correction(failure: &Failure, cluster: &TalosCluster) -> &'static str {
    match failure {
        Failure::Invalid(_) | Failure::UnknownKind => {
            ". Correct or remove the check in the TalosCluster"
        }
        Failure::Cycle => ". Exclude that Kustomization in the expression",
        Failure::Forbidden if !cluster.is_local() => {
            ". Grant the verb list to the user in the cluster's kubeconfig"
        }
        _ => "",
    }
}
