//! Checks values that Talos passes to the kubelet, etcd or Kubernetes without validating them.

use serde_json::Value;

use crate::compare::nanoseconds;
use crate::decode::untyped;
use crate::entry::Entry;
use crate::etcd_arguments;

/// Common kubelet fields by type. If Talos cannot decode one, it silently keeps the kubelet's
/// previous configuration.
const KUBELET_FIELDS: [(Takes, &str); 4] = [
    (
        Takes::Switch,
        "cpuCFSQuota failSwapOn mergeDefaultEvictionSettings serializeImagePulls serverTLSBootstrap",
    ),
    (
        Takes::Number,
        "containerLogMaxFiles eventBurst eventRecordQPS evictionMaxPodGracePeriod imageGCHighThresholdPercent \
        imageGCLowThresholdPercent kubeAPIBurst kubeAPIQPS maxOpenFiles maxParallelImagePulls maxPods \
        nodeStatusMaxImages podPidsLimit podsPerCore registryBurst registryPullQPS",
    ),
    (
        Takes::Duration,
        "evictionPressureTransitionPeriod imageMaximumGCAge imageMinimumGCAge nodeStatusReportFrequency \
        nodeStatusUpdateFrequency runtimeRequestTimeout shutdownGracePeriod shutdownGracePeriodCriticalPods",
    ),
    (Takes::Text, "containerLogMaxSize"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Takes {
    Switch,
    Number,
    Duration,
    Text,
}

fn takes(entry: &Entry) -> Option<Takes> {
    match entry.map.as_str() {
        "machine.kubelet.extraConfig" => {
            let mut all = KUBELET_FIELDS.into_iter();
            let (takes, _) =
                all.find(|(_, names)| names.split(' ').any(|name| name == entry.key))?;
            Some(takes)
        }
        "machine.kubelet.extraConfig.featureGates" => Some(Takes::Switch),
        _ => entry.is_kubelet_string().then_some(Takes::Text),
    }
}

/// Converts a scalar to the type that the kubelet requires.
pub(crate) fn coerce(entry: &Entry, value: Value) -> Value {
    match (takes(entry), value) {
        (Some(Takes::Switch | Takes::Number), Value::String(text)) => untyped(&text),
        (Some(Takes::Text | Takes::Duration), value @ (Value::Number(_) | Value::Bool(_))) => {
            value.to_string().into()
        }
        (_, value) => value,
    }
}

/// Removes the items that are no hosts from a list of certificate names, and says which they were.
pub(crate) fn remove_invalid_names(entry: &Entry, value: &mut Value) -> Option<String> {
    let is_host = |item: &Value| {
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.:*".contains(c);
        item.as_str().is_some_and(|host| host.chars().all(is_valid))
    };
    let items = value
        .as_array_mut()
        .filter(|_| entry.map.ends_with("certSANs"))?;
    let invalid = (1..).zip(items.iter()).filter(|(_, item)| !is_host(item));
    let numbers: Vec<_> = invalid
        .map(|(number, _)| format!("item {number}"))
        .collect();
    items.retain(is_host);
    numbers.first()?;
    Some(format!(
        "items must be IP addresses or host names, unlike {}",
        ichor_text::abridged(&numbers, 5)
    ))
}

/// What is wrong with setting `entry` to `value`.
pub(crate) fn problem(entry: &Entry, value: &Value) -> Option<String> {
    const INVALID: &str = "the key or value is not valid for a Kubernetes label or annotation";
    let (key, text) = (entry.key.as_str(), value.as_str().unwrap_or_default());
    let problem = match entry.map.as_str() {
        "machine.nodeLabels" if !is_name(key) || !(text.is_empty() || is_word(text)) => INVALID,
        "machine.nodeAnnotations" if !is_name(key) => INVALID,
        // Kubernetes reads _ as -, and = would end the name, so either could hide a refused argument.
        map if map.ends_with("extraArgs")
            && (!key.starts_with(|c: char| c.is_ascii_lowercase())
                || key.contains(['=', '_', ' '])) =>
        {
            "the argument name must start with a lowercase letter, without the leading --, and must not contain =, _ or spaces"
        }
        "cluster.etcd.extraArgs" => {
            let values = value
                .as_array()
                .map_or(std::slice::from_ref(value), Vec::as_slice);
            return values
                .iter()
                .find_map(|value| etcd_arguments::refusal(key, value.as_str()?));
        }
        _ => match takes(entry)? {
            Takes::Switch if !value.is_boolean() => "must be true or false",
            Takes::Number if !value.is_i64() => "must be a whole number",
            Takes::Duration if nanoseconds(text).is_none() => "must be a duration, such as 1m30s",
            Takes::Text if !value.is_string() => "must be a string",
            _ => return None,
        },
    };
    Some(problem.to_owned())
}

/// Whether the `NodeRestriction` admission plugin lets a kubelet set the label `key` on its Node.
/// Talos writes all labels at once, so one refused label blocks the others.
pub(crate) fn kubelet_may_set(key: &str) -> bool {
    let Some((domain, _)) = key.split_once('/') else {
        return true;
    };
    let is_in = |of: &str| domain == of || domain.ends_with(&format!(".{of}"));
    !(is_in("kubernetes.io") || is_in("k8s.io"))
        || is_in("node.kubernetes.io")
        || is_in("kubelet.kubernetes.io")
        || [
            "topology.kubernetes.io/zone",
            "topology.kubernetes.io/region",
        ]
        .contains(&key)
}

/// Whether `text` is a valid label value, or the name part of a label key.
fn is_word(text: &str) -> bool {
    let ends = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    text.len() <= 63
        && ends(text.chars().next())
        && ends(text.chars().last())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// Whether `key` is a valid label or annotation key.
fn is_name(key: &str) -> bool {
    match key.split_once('/') {
        Some((domain, name)) => ichor_k8s::reader::is_object_name(domain) && is_word(name),
        None => is_word(key),
    }
}
