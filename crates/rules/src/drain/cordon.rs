//! Recognizes the pods whose fate depends on the cordon.
//!
//! Longhorn and CloudNativePG allow the eviction of an instance manager or a primary only after the cordon, and
//! KubeVirt migrates a virtual machine instead. A plan lists such pods with a note, unless the drain is known to be
//! blocked.

use k8s_openapi::api::core::v1::{Node, Pod, Toleration};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;

use super::budget::never_allows;
use super::workloads::node_of;
use super::{budgets_of, controller, is_ready};

const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// How long after a cordon the scheduler may still bind a pod to the Node.
const SCHEDULER_LAG: SignedDuration = SignedDuration::from_secs(10);

/// When the Node was cordoned, by the API server's clock.
pub fn cordoned_at(node: &Node) -> Option<Timestamp> {
    node.spec.as_ref()?.unschedulable.filter(|is| *is)?;
    let writes = node.managed_fields().iter().filter_map(|write| {
        let fields = &write.fields_v1.as_ref()?.0;
        fields.pointer("/f:spec/f:unschedulable")?;
        Some(write.time.as_ref()?.0)
    });
    writes.min()
}

/// Whether a pod was created despite the cordon, so that its replacement would return too.
pub fn has_returned(pod: &Pod, cordoned_at: Timestamp) -> bool {
    let Some(created) = &pod.metadata.creation_timestamp else {
        return false;
    };
    let mut tolerations = pod.spec.iter().flat_map(|s| s.tolerations.iter().flatten());
    // Without the toleration, only `spec.nodeName` in a template gets a pod there.
    let is_pinned =
        created.0.duration_since(cordoned_at) > SCHEDULER_LAG && controller(pod).is_some();
    is_pinned || (created.0 >= cordoned_at && tolerations.any(tolerates_cordon))
}

fn tolerates_cordon(toleration: &Toleration) -> bool {
    let [key, effect, value] = [&toleration.key, &toleration.effect, &toleration.value]
        .map(|field| field.as_deref().unwrap_or_default());
    let exists = toleration.operator.as_deref() == Some("Exists");
    matches!(effect, "" | "NoSchedule")
        && ((key.is_empty() && exists) || (key == UNSCHEDULABLE && value.is_empty()))
}

/// An operator that allows the eviction of its pod only after the drain has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// Deletes the PodDisruptionBudget of the Node's instance manager.
    Longhorn,
    /// Makes a replica the primary, which moves the primary's PodDisruptionBudget to that pod.
    CloudNativePg,
    /// Denies the eviction, and migrates the pod's virtual machine instead.
    KubeVirt,
}

impl Operator {
    /// The operator that protects `pod` until the cordon, if there is one.
    pub fn of(pod: &Pod) -> Option<Self> {
        let owner = controller(pod)?;
        let is_database = owner.api_version.starts_with("postgresql.cnpg.io/");
        match owner.kind.as_str() {
            "InstanceManager" => Some(Self::Longhorn),
            "VirtualMachineInstance" => Some(Self::KubeVirt),
            "Cluster" if is_database && role(pod) == Some("primary") => Some(Self::CloudNativePg),
            _ => None,
        }
    }

    /// Whether the operator can release `pod`. `others` are the pods in its namespace.
    pub fn can_release(self, pod: &Pod, others: &[Pod]) -> bool {
        let is_successor = |other: &Pod| {
            controller(other) == controller(pod)
                && role(other) == Some("replica")
                && is_ready(other)
                && node_of(other) != node_of(pod)
        };
        self != Self::CloudNativePg || others.iter().any(is_successor)
    }

    /// What the operator does once the Node is cordoned.
    pub fn action(self) -> &'static str {
        match self {
            Self::Longhorn => {
                "Longhorn allows the eviction after the cordon, once the Node's volumes are detached and have a healthy replica elsewhere"
            }
            Self::KubeVirt => {
                "KubeVirt migrates the virtual machine to another Node, or stops it if its evictionStrategy allows that"
            }
            Self::CloudNativePg => {
                "CloudNativePG allows the eviction after the cordon, once it has promoted a Ready replica on another Node"
            }
        }
    }
}

/// Whether `budget`, which blocks `pod` now, is known to block it after a cordon too. `others` are
/// the pods in its namespace.
pub fn outlasts_cordon(pod: &Pod, budget: &PodDisruptionBudget, others: &[Pod]) -> bool {
    if let Some(operator) = Operator::of(pod) {
        return !operator.can_release(pod, others);
    }
    // Any other operator may react to the cordon: by changing its budget, or by moving the budget
    // to another pod of the same workload.
    let owner = controller(pod);
    let mut siblings = others
        .iter()
        .filter(|other| owner.is_some() && controller(other) == owner);
    budget.owner_references().is_empty()
        && owner.is_none_or(|owner| owner.api_version == "apps/v1")
        && siblings.all(|other| !budgets_of(other, std::slice::from_ref(budget)).is_empty())
        && (never_allows(budget) || !is_ready(pod))
}

fn role(pod: &Pod) -> Option<&str> {
    pod.labels().get("cnpg.io/instanceRole").map(String::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::drain::tests::pod;

    #[test]
    fn a_pod_has_returned_if_the_cordon_did_not_keep_it_away() {
        let cordon = Timestamp::UNIX_EPOCH + SignedDuration::from_hours(1);
        let all = json!({"operator": "Exists"});
        for (kind, toleration, seconds, expected) in [
            ("ReplicaSet", all.clone(), 0, true),
            ("ReplicaSet", all.clone(), -1, false),
            (
                "Job",
                json!({"key": UNSCHEDULABLE, "effect": "NoSchedule"}),
                1,
                true,
            ),
            (
                "Job",
                json!({"operator": "Exists", "effect": "NoExecute"}),
                5,
                false,
            ),
            ("Job", json!({"operator": "Exists", "key": "gpu"}), 5, false),
            ("ReplicaSet", json!({"key": "gpu"}), 10, false),
            ("Database", json!({"key": "gpu"}), 11, true),
        ] {
            let owner = json!({"apiVersion": "v1", "kind": kind, "name": "o", "uid": "o", "controller": true});
            let created = cordon + SignedDuration::from_secs(seconds);
            let pod = pod(json!({
                "metadata": {"creationTimestamp": created, "ownerReferences": [owner]},
                "spec": {"tolerations": [toleration]},
            }));
            assert_eq!(
                has_returned(&pod, cordon),
                expected,
                "{kind} {toleration} {seconds}"
            );
        }
    }

    #[test]
    fn a_database_primary_is_released_only_for_a_ready_replica_elsewhere() {
        let instance = |cluster: &str, role: &str, node: &str, ready: &str| {
            let owner = json!({"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "name": cluster, "uid": cluster, "controller": true});
            pod(json!({
                "metadata": {"labels": {"cnpg.io/instanceRole": role}, "ownerReferences": [owner]},
                "spec": {"nodeName": node},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            }))
        };
        let primary = instance("db", "primary", "a", "True");
        assert_eq!(Operator::of(&primary), Some(Operator::CloudNativePg));
        for (other, expected) in [
            (instance("db", "replica", "b", "True"), true),
            (instance("db", "replica", "b", "False"), false),
            (instance("db", "replica", "a", "True"), false),
            (instance("other", "replica", "b", "True"), false),
        ] {
            assert_eq!(Operator::of(&other), None);
            let others = [primary.clone(), other];
            assert_eq!(
                Operator::CloudNativePg.can_release(&primary, &others),
                expected
            );
        }
    }
}
