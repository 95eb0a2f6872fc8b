//! Authorizes requests with the shipped roles.

use std::sync::LazyLock;

use ichor_api::names::AGENT_NAMESPACE;
use serde_json::Value;

use super::select::{items, text};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum User {
    /// Has every permission, including `override`.
    Admin,
    /// Has the roles with which `docs/troubleshooting.md` says to answer an alert.
    Responder,
    Editor,
    Viewer,
    Agent,
}

/// What a request does, in the terms of RBAC.
#[derive(Clone, Copy, Debug)]
pub struct Access<'a> {
    pub verb: &'a str,
    pub group: &'a str,
    /// Includes the subresource, as in `pods/eviction`.
    pub resource: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
}

/// One rule of a role. An empty namespace stands for all.
#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rule {
    verbs: Vec<String>,
    api_groups: Vec<String>,
    resources: Vec<String>,
    #[serde(default)]
    resource_names: Vec<String>,
    #[serde(default)]
    namespace: String,
}

impl Rule {
    pub fn allows(&self, access: Access<'_>) -> bool {
        let has = |list: &[String], wanted: &str| list.iter().any(|item| item == wanted);
        has(&self.resources, access.resource)
            && has(&self.verbs, access.verb)
            && has(&self.api_groups, access.group)
            && (self.resource_names.is_empty() || has(&self.resource_names, access.name))
            && (self.namespace.is_empty() || self.namespace == access.namespace)
    }
}

/// The objects in a file under `deploy`.
pub fn shipped(file: &str) -> Vec<Value> {
    let path = format!("{}/../../../deploy/{file}", env!("CARGO_MANIFEST_DIR"));
    serde_saphyr::from_multiple(&std::fs::read_to_string(path).unwrap()).unwrap()
}

static RULES: LazyLock<Vec<(User, Rule)>> = LazyLock::new(|| {
    let files = [
        "base/agent-rbac.yaml",
        "base/people-rbac.yaml",
        "components/credentials/role.yaml",
    ];
    let mut rules = Vec::new();
    for role in files.into_iter().flat_map(shipped) {
        let (user, namespace) = match (text(&role["kind"]), text(&role["metadata"]["name"])) {
            ("ClusterRole", "ichor-agent") => (User::Agent, ""),
            ("Role", "ichor-agent") => (User::Agent, AGENT_NAMESPACE),
            ("Role", "ichor-agent-clusters") => (User::Agent, "default"),
            ("ClusterRole", "ichor-editor" | "ichor-gitops-reader") => (User::Editor, ""),
            ("ClusterRole", "ichor-admin") => (User::Responder, "default"),
            ("ClusterRole", "ichor-viewer") => (User::Viewer, ""),
            _ => continue,
        };
        for mut rule in items(&role["rules"]).iter().cloned() {
            rule["namespace"] = namespace.into();
            if role["metadata"]["name"] == "ichor-gitops-reader" {
                rules.push((
                    User::Responder,
                    serde_json::from_value(rule.clone()).unwrap(),
                ));
            }
            rules.push((user, serde_json::from_value(rule).unwrap()));
        }
    }
    // A part of the built-in role `edit`, in the namespace of the workloads.
    let edit = serde_json::json!({
        "apiGroups": ["", "apps", "policy"], "resources": ["pods", "deployments", "replicasets", "poddisruptionbudgets"],
        "verbs": ["get", "list", "patch", "delete"], "namespace": "default",
    });
    rules.push((User::Responder, serde_json::from_value(edit).unwrap()));
    rules
});

impl User {
    pub fn name(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Responder => "responder",
            Self::Editor => "editor",
            Self::Viewer => "viewer",
            Self::Agent => "system:serviceaccount:ichor-system:ichor-agent",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        let all = [
            Self::Admin,
            Self::Responder,
            Self::Editor,
            Self::Viewer,
            Self::Agent,
        ];
        all.into_iter().find(|user| user.name() == name)
    }

    pub(crate) fn may(self, access: Access<'_>) -> bool {
        self == Self::Admin
            || RULES
                .iter()
                .any(|(user, rule)| *user == self && rule.allows(access))
    }
}
