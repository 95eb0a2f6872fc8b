//! Validates a health check, and finds the API resource that it reads.

use ichor_api::rollout::HealthCheck;
use ichor_k8s::reader::is_object_name;
use ichor_rules::drain::{LabelQuery, SelectorError};
use ichor_text::printable;
use kube::Client;
use kube::core::{ApiResource, GroupVersionKind};
use kube::discovery::{Scope, pinned_kind};

use crate::expression::{CompileError, Expression};

/// Why a health check is invalid. Each message starts with the name of the field.
#[derive(Debug, thiserror::Error)]
pub enum HealthCheckError {
    /// The check selects Secrets.
    #[error("kind cannot be Secret, because the result of the check would reveal its contents")]
    Secret,
    /// A field has a value that Kubernetes does not allow.
    #[error("{0} {1:?} is not valid in Kubernetes")]
    Malformed(&'static str, String),
    /// The label selector cannot be parsed.
    #[error("selector is not a valid label selector: {}", printable(&.0.why))]
    Selector(#[from] SelectorError),
    /// The expression is invalid.
    #[error("expression {0}")]
    Expression(#[from] CompileError),
}

/// Validates all fields of `check`, and returns its expression.
pub fn compile(check: &HealthCheck) -> Result<Expression, HealthCheckError> {
    let require = |field, value: &str, is_valid: bool| {
        is_valid
            .then_some(())
            .ok_or_else(|| HealthCheckError::Malformed(field, value.to_owned()))
    };
    // These become parts of a URL.
    let (version, kind) = (&check.api_version, &check.kind);
    let is_valid = version.splitn(2, '/').all(is_object_name);
    require("apiVersion", version, is_valid)?;
    require("kind", kind, is_object_name(&kind.to_ascii_lowercase()))?;
    if let Some(namespace) = &check.namespace {
        require("namespace", namespace, is_object_name(namespace))?;
    }
    if let Some(name) = &check.name {
        require("name", name, !name.contains(['/', '%', ',', '=', '\\']))?;
    }
    if check.group_version().0.is_empty() && kind.eq_ignore_ascii_case("Secret") {
        return Err(HealthCheckError::Secret);
    }
    LabelQuery::parse(check.selector.as_deref().unwrap_or_default())?;
    Ok(Expression::compile(&check.expression)?)
}

/// The collection that a health check lists.
#[derive(Debug)]
pub struct Collection {
    /// The API resource.
    pub resource: ApiResource,
    /// `None` for all namespaces and for a cluster-scoped resource.
    pub namespace: Option<String>,
}

impl Collection {
    /// Looks up the kind of a [valid](compile) check. `None` means that the cluster does not serve it.
    pub async fn discover(client: &Client, check: &HealthCheck) -> kube::Result<Option<Self>> {
        let (group, version) = check.group_version();
        match pinned_kind(client, &GroupVersionKind::gvk(group, version, &check.kind)).await {
            Ok((resource, capabilities)) => Ok(Some(Self {
                resource,
                namespace: check
                    .namespace
                    .clone()
                    .filter(|_| capabilities.scope == Scope::Namespaced),
            })),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            Err(kube::Error::Discovery(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The resource as kubectl names it, such as `deployments.apps`.
    pub fn name(&self) -> String {
        let ApiResource { plural, group, .. } = &self.resource;
        format!("{plural}.{group}").trim_end_matches('.').to_owned()
    }
}
