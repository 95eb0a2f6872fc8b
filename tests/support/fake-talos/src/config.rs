//! The configurations that machines start with, and how Talos treats settings that it cannot use.

use std::net::Ipv4Addr;

use ichor_talos::proto::machine::apply_configuration_request::Mode;
use serde_json::{Value, json};
use tonic::Status;

use super::static_pods::extra_args;
use super::{Node, Role, TalosVersion};

const AUTHENTICATION_ARGUMENTS: [&str; 3] = ["anonymous-auth", "authentication-config", "oidc-"];
const AUDIT_RULE_FIELDS: &str = "level namespaces nonResourceURLs omitManagedFields omitStages resources userGroups users verbs";

impl Node {
    /// The taints with which the kubelet registers its Node. Talos passes them on since 1.14.
    pub fn registration_taints(&self) -> Vec<Value> {
        let documents = crate::documents(&self.active_config());
        let maps = documents
            .iter()
            .filter(|_| self.version() >= TalosVersion::V1_14)
            .flat_map(|document| [&document["taints"], &document["machine"]["nodeTaints"]]);
        let taints = maps
            .filter_map(Value::as_object)
            .flatten()
            .map(
                |(key, taint)| match taint.as_str().and_then(|text| text.split_once(':')) {
                    Some((value, effect)) => json!({"key": key, "value": value, "effect": effect}),
                    None => json!({"key": key, "effect": taint}),
                },
            );
        taints.collect()
    }
}

/// The configuration that Talos generates for the simulator's default version.
pub fn configuration(role: Role) -> String {
    configuration_for(role, TalosVersion::V1_14)
}

/// The configuration that Talos generates for `version`, with placeholders for keys and certificates.
pub fn configuration_for(role: Role, version: TalosVersion) -> String {
    let text = match (role, version >= TalosVersion::V1_14) {
        (Role::ControlPlane, false) => include_str!("config/v1.13-controlplane.yaml"),
        (Role::Worker, false) => include_str!("config/v1.13-worker.yaml"),
        (Role::ControlPlane, true) => include_str!("config/v1.14-controlplane.yaml"),
        (Role::Worker, true) => include_str!("config/v1.14-worker.yaml"),
    };
    text.to_owned()
}

/// Rejects unknown fields, API server arguments that belong in other documents and, as Talos 1.13
/// does, an immediate change that needs a reboot.
pub(super) fn check(node: &Node, config: &str, mode: Mode) -> Result<(), Status> {
    let version = node.version();
    // A version that Ichor does not know is simulated as 1.14 with more kinds of documents.
    let is_newer = node.system().version.starts_with("v1.15.");
    let is_new = |document: &str| {
        let mut kinds = ["FutureConfig", "EtcdMemberConfig", "EtcdCAConfig"].into_iter();
        is_newer && kinds.any(|kind| document.contains(&format!("kind: {kind}")))
    };
    let (new, known): (Vec<_>, Vec<_>) = config.split("\n---\n").partition(|text| is_new(text));
    ichor_machine_config::validate(&known.join("\n---\n"), version.tag())
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    if new
        .iter()
        .any(|document| document.contains("invalid: true"))
    {
        return Err(Status::invalid_argument("FutureConfig is invalid"));
    }
    if new.iter().any(|document| document.contains("kind: Etcd"))
        && find(config, ["/cluster/etcd"]).is_some()
    {
        return Err(Status::invalid_argument(
            "etcd config is already set in v1alpha1 config (.cluster.etcd)",
        ));
    }
    for (name, _) in extra_args(config, "/none", "KubeAPIServerConfig") {
        if AUTHENTICATION_ARGUMENTS
            .iter()
            .any(|start| name.starts_with(start))
        {
            return Err(Status::invalid_argument(format!(
                "kube-apiserver extra argument {name:?} is not allowed: use KubeAuthenticationConfig"
            )));
        }
    }
    let boot_settings = |config: &str| {
        ["/machine/files", "/machine/env", "/machine/udev"].map(|at| find(config, [at]))
    };
    if version < TalosVersion::V1_14
        && node.is_configured()
        && matches!(mode, Mode::NoReboot | Mode::Try)
        && boot_settings(config) != boot_settings(&node.active_config())
    {
        return Err(Status::invalid_argument(
            "this config change can't be applied in immediate mode",
        ));
    }
    Ok(())
}

/// The first value at one of the JSON pointers, in any document.
pub(super) fn find<const N: usize>(config: &str, pointers: [&str; N]) -> Option<Value> {
    let documents = crate::documents(config);
    let mut found = documents
        .iter()
        .flat_map(|document| pointers.map(|at| document.pointer(at)));
    found.find_map(Option::<&Value>::cloned)
}

/// The spec of the `NodeIPConfig` resource.
pub(super) fn node_ip_filter(config: &str) -> String {
    let subnets = find(
        config,
        [
            "/nodeIP/validSubnets",
            "/machine/kubelet/nodeIP/validSubnets",
        ],
    );
    let subnets = subnets.filter(|subnets| subnets.get(0).is_some());
    json!({"validSubnets": subnets.unwrap_or_else(|| json!(["0.0.0.0/0"]))}).to_string()
}

/// The spec of the `NodeIP` resource. Talos keeps the address even if the filter excludes it.
pub(super) fn node_ip(address: Ipv4Addr) -> String {
    format!("addresses:\n    - {address}\n")
}

/// The log of Talos' controllers. It is the only trace of an audit policy with an unknown field.
pub(super) fn controller_log(config: &str) -> String {
    let rules = find(
        config,
        [
            "/configuration/rules",
            "/cluster/apiServer/auditPolicy/rules",
        ],
    );
    let rules = rules.iter().filter_map(Value::as_array).flatten();
    let mut fields = rules.filter_map(Value::as_object).flatten();
    let event = if fields.all(|(field, _)| AUDIT_RULE_FIELDS.split(' ').any(|known| known == field))
    {
        "DEBUG controller starting"
    } else {
        "ERROR controller failed"
    };
    format!("{event} {{\"controller\": \"k8s.RenderConfigsStaticPodController\"}}\n")
}
