//! Advice for a pod that blocks a drain.

use ichor_api::machine::DrainPodStatus;
use ichor_rules::drain::Operator;
use ichor_text::shell::Command;
use serde_json::json;

use super::Advice;
use crate::Reader;

/// Why a PodDisruptionBudget allows no eviction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    /// Another pod that it covers is unhealthy.
    Sick,
    /// One more replica would satisfy it: the workload, such as `deployment/web`, and its replicas.
    Number(String, i64),
    /// It allows no disruption at any number of replicas.
    Always,
    /// An operator manages it, and has not released the pod.
    Operator(Operator),
    /// The cause is different or unknown.
    Other,
}

/// How to unblock the eviction of `pod`.
pub fn drain<'r>(pod: &DrainPodStatus, hold: &Hold, reader: impl Into<Reader<'r>>) -> Advice {
    let here = reader.into().given.named(&pod.namespace);
    let run = |text: &str, command| Advice::run(text, command, &here);
    let Some(budget) = &pod.budget else {
        return match pod.reason.as_str() {
            "Unmanaged" | "EmptyDir" => run(
                "If you do not need the pod or its data, delete it:",
                Command::new("kubectl delete").object("pod", &pod.name),
            ),
            "Finalizer" => run(
                "A finalizer blocks the deletion of the pod. To see which:",
                Command::new("kubectl get")
                    .object("pod", &pod.name)
                    .words("-o yaml"),
            ),
            _ => Advice::note("The agent keeps retrying the drain."),
        };
    };
    let name = &budget.name;
    match hold {
        Hold::Sick => run(
            &format!(
                "Another pod covered by PodDisruptionBudget {name} is unhealthy. To find that pod:"
            ),
            Command::new("kubectl get pods"),
        ),
        Hold::Number(workload, replicas) => run(
            "Add a replica to allow eviction:",
            Command::new("kubectl scale")
                .arg(workload)
                .arg(format_args!("--replicas={}", replicas + 1)),
        ),
        Hold::Always => run(
            &format!(
                "PodDisruptionBudget {name} never allows an eviction. To allow one at a time:"
            ),
            Command::new("kubectl patch")
                .object("pdb", name)
                .merge_patch(&json!({"spec": {"maxUnavailable": 1, "minAvailable": null}})),
        ),
        Hold::Operator(Operator::Longhorn) => run(
            &format!(
                "Longhorn keeps PodDisruptionBudget {name} while a volume is attached to the Node, or has its last healthy replica there. To find that volume:"
            ),
            Command::new("kubectl get volumes.longhorn.io"),
        ),
        Hold::Operator(Operator::CloudNativePg) => run(
            &format!(
                "CloudNativePG keeps PodDisruptionBudget {name} on the primary until a Ready replica on another Node can take over. To check the instances:"
            ),
            Command::new("kubectl get clusters.postgresql.cnpg.io"),
        ),
        Hold::Other => run(
            &format!("To see what PodDisruptionBudget {name} requires:"),
            Command::new("kubectl describe").object("pdb", name),
        ),
    }
}
