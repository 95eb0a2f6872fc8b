//! Selects the machines that a patch or an operation applies to.

use std::collections::BTreeMap;

use kube::{KubeSchema, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::machine::MachineRole;

/// How one label is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SelectorOperator {
    /// The value is one of `values`.
    In,
    /// The value is none of `values`, or there is no such label.
    NotIn,
    /// There is such a label.
    Exists,
    /// There is no such label.
    DoesNotExist,
}

/// One requirement on a machine's labels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = ("self.operator in ['In', 'NotIn'] ? has(self.values) && size(self.values) > 0 : !has(self.values) || size(self.values) == 0", "values must be set for In and NotIn, and must be empty for Exists and DoesNotExist"))]
pub struct SelectorRequirement {
    /// The label key.
    #[schemars(
        length(min = 1, max = 317),
        regex(
            pattern = r"^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$"
        )
    )]
    pub key: String,
    /// How the label is compared with `values`.
    pub operator: SelectorOperator,
    /// The values for `In` and `NotIn`. Must be empty for other operators.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 63)))]
    pub values: Vec<String>,
}

/// Selects TalosMachines by their labels, not by those of their Nodes. All requirements must match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = ("(has(self.matchLabels) && size(self.matchLabels) > 0) || (has(self.matchExpressions) && size(self.matchExpressions) > 0)", "selector must not be empty: to select all machines of a role, use target.role"))]
pub struct MachineSelector {
    /// Labels that must have exactly these values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32), transform = bound_values)]
    pub match_labels: BTreeMap<String, String>,
    /// Label requirements that must all match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub match_expressions: Vec<SelectorRequirement>,
}

/// A label's value has at most 63 characters.
fn bound_values(schema: &mut schemars::Schema) {
    if let Some(values) = schema.get_mut("additionalProperties")
        && let Some(values) = values.as_object_mut()
    {
        values.insert("maxLength".to_owned(), 63.into());
    }
}

impl MachineSelector {
    /// Whether the selector matches `labels`. An empty selector matches nothing.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        if self.match_labels.is_empty() && self.match_expressions.is_empty() {
            return false;
        }
        let equal = self
            .match_labels
            .iter()
            .all(|(key, value)| labels.get(key) == Some(value));
        let required = |one: &SelectorRequirement| {
            let value = labels.get(&one.key);
            match one.operator {
                SelectorOperator::In => value.is_some_and(|v| one.values.contains(v)),
                SelectorOperator::NotIn => value.is_none_or(|v| !one.values.contains(v)),
                SelectorOperator::Exists => value.is_some(),
                SelectorOperator::DoesNotExist => value.is_none(),
            }
        };
        equal && self.match_expressions.iter().all(required)
    }
}

/// A set of machines. Set exactly one of `role`, `machines` and `selector`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = ("[has(self.role), has(self.machines), has(self.selector)].filter(x, x).size() == 1", "exactly one of role, machines and selector must be set"))]
pub struct MachineTarget {
    /// Selects all machines with this role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "MachineRole")]
    pub role: Option<MachineRole>,
    /// Selects TalosMachines in the same namespace by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<String>", length(min = 1, max = 256), inner(length(min = 1, max = 253)), extend("x-kubernetes-list-type" = "set"))]
    pub machines: Option<Vec<String>>,
    /// Selects TalosMachines by their labels, not by those of their Nodes. All requirements must match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "MachineSelector")]
    pub selector: Option<MachineSelector>,
}

impl MachineTarget {
    /// Whether the target includes `machine`. The caller must check the machine's cluster. A target
    /// that does not set exactly one field includes no machines.
    pub fn includes(&self, machine: &crate::TalosMachine) -> bool {
        let name = machine.metadata.name.as_deref().unwrap_or_default();
        match (self.role, &self.machines, &self.selector) {
            (Some(role), None, None) => machine.spec.role == role,
            (None, Some(names), None) => names.iter().any(|n| n == name),
            (None, None, Some(selector)) => selector.matches(machine.labels()),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs
            .iter()
            .map(|&(k, v)| (k.to_owned(), v.to_owned()))
            .collect()
    }

    fn selector(value: Value) -> MachineSelector {
        serde_json::from_value(value).expect("a selector")
    }

    #[test]
    fn selectors_match_like_kubernetes_except_that_empty_matches_nothing() {
        let gpu = labels(&[("gpu", "a100"), ("zone", "b")]);
        let cases = [
            (json!({"matchLabels": {"gpu": "a100"}}), true),
            (json!({"matchLabels": {"gpu": "a100", "zone": "c"}}), false),
            (
                json!({"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a", "b"]}]}),
                true,
            ),
            (
                json!({"matchExpressions": [{"key": "zone", "operator": "NotIn", "values": ["b"]}]}),
                false,
            ),
            (
                json!({"matchExpressions": [{"key": "rack", "operator": "NotIn", "values": ["b"]}]}),
                true,
            ),
            (
                json!({"matchExpressions": [{"key": "gpu", "operator": "Exists"}]}),
                true,
            ),
            (
                json!({"matchExpressions": [{"key": "gpu", "operator": "DoesNotExist"}]}),
                false,
            ),
            (json!({}), false),
        ];
        for (value, meant) in cases {
            assert_eq!(selector(value.clone()).matches(&gpu), meant, "{value}");
        }
    }

    #[test]
    fn target_without_exactly_one_field_matches_no_machine() {
        let machine: crate::TalosMachine = serde_json::from_value(json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
            "metadata": {"name": "m1", "labels": {"a": "b"}},
            "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "address": "192.0.2.1"},
        }))
        .expect("a machine");
        let cases = [
            (json!({"role": "worker"}), true),
            (json!({"role": "controlplane"}), false),
            (json!({"machines": ["m1"]}), true),
            (json!({"machines": ["m2"]}), false),
            (json!({"selector": {"matchLabels": {"a": "b"}}}), true),
            (json!({"role": "worker", "machines": ["m1"]}), false),
            (json!({}), false),
        ];
        for (value, meant) in cases {
            let target: MachineTarget = serde_json::from_value(value.clone()).expect("a target");
            assert_eq!(target.includes(&machine), meant, "{value}");
        }
    }
}
