//! Advice for a pod that blocks a drain.

use ichor_api::machine::DrainPodStatus;
use ichor_api::reason::Reason;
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
    /// The pod itself is not Ready.
    Down,
    /// Longhorn manages it. The Node has the last healthy replica of these volumes.
    Longhorn(Vec<String>),
    /// CloudNativePG manages it, for the Cluster of this name and with this number of pods.
    Database(String, usize),
    /// Rook manages it, for the CephCluster of this name if that is known.
    Ceph(Option<String>),
    /// This other object owns it or the workload, and would revert an edit.
    Owned(String),
    /// The cause is different or unknown.
    Other,
}

/// How to unblock the eviction of `pod`.
pub fn drain<'r>(pod: &DrainPodStatus, hold: &Hold, reader: impl Into<Reader<'r>>) -> Advice {
    let reader: Reader<'_> = reader.into();
    let here = reader.given.named(&pod.namespace);
    let run = |text: &str, command| Advice::run(text, command, &here);
    let Some(budget) = &pod.budget else {
        return match pod.reason {
            Reason::Unmanaged | Reason::EmptyDir => run(
                "If you do not need the pod or its data, delete it:",
                Command::new("kubectl delete").object("pod", &pod.name),
            ),
            Reason::NotMigratable => run(
                "Stop the virtual machine, or set its evictionStrategy to LiveMigrateIfPossible and restart it. To see which ones can migrate:",
                Command::new("kubectl get virtualmachineinstances -o wide"),
            ),
            Reason::Finalizer => run(
                "Fix the controller that owns the finalizer, or remove the finalizer if that controller is gone. To see the pod:",
                Command::new("kubectl get")
                    .object("pod", &pod.name)
                    .words("-o yaml"),
            ),
            Reason::Terminating => Advice {
                steps: vec![run(
                    "The kubelet has not stopped the pod. Its grace period must fit in any spec.drain.timeout. To see its events:",
                    Command::new("kubectl describe").object("pod", &pod.name),
                )],
                ..run(
                    "A forced deletion lets the drain continue, but the containers may run beside their replacement until the machine stops. If the application tolerates that:",
                    Command::new("kubectl delete")
                        .object("pod", &pod.name)
                        .words("--force --grace-period=0"),
                )
            },
            Reason::SeveralBudgets => run(
                "Change the PodDisruptionBudgets so that only one selects the pod. To list them:",
                Command::new("kubectl get pdb"),
            ),
            Reason::Error | Reason::Throttled | Reason::Denied => Advice::run(
                "Check the API server, and any admission webhook for pods/eviction. To list the webhooks:",
                Command::new("kubectl get validatingwebhookconfigurations"),
                &reader.given.flags(),
            ),
            _ => run(
                "To inspect the pod:",
                Command::new("kubectl describe").object("pod", &pod.name),
            ),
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
        // Before the cordon, the replacement of a deleted pod could return to the Node.
        Hold::Down if pod.since.is_none() && !pod.reason.is_unset() => run(
            &format!(
                "The pod is not Ready, but PodDisruptionBudget {name} still protects it. Fix the pod, or wait if it is starting. To allow the eviction of pods that are not Ready:"
            ),
            Command::new("kubectl patch")
                .object("pdb", name)
                .merge_patch(&json!({"spec": {"unhealthyPodEvictionPolicy": "AlwaysAllow"}})),
        ),
        Hold::Down => run(
            &format!(
                "The pod is not Ready, but PodDisruptionBudget {name} still protects it. Fix the pod, or wait if it is starting. Deleting the pod bypasses the PodDisruptionBudget:"
            ),
            Command::new("kubectl delete").object("pod", &pod.name),
        ),
        Hold::Ceph(cluster) => run(
            &format!(
                "Rook keeps PodDisruptionBudget {name} until Ceph's data is clean, its monitors are in quorum, and the OSDs of removed Nodes are purged. Do not edit the PodDisruptionBudget, because a second stopped host can stop I/O. To see the state of Ceph:"
            ),
            Command::new("kubectl get cephcluster")
                .args(cluster)
                .flag("-o", "jsonpath={..ceph.details}"),
        ),
        Hold::Owned(owner) => Advice::note(format!(
            "{owner} controls PodDisruptionBudget {name} or its pods. Change the settings of that object, because it would revert an edit."
        )),
        Hold::Longhorn(volumes) if !volumes.is_empty() => last_replicas(volumes, &here),
        Hold::Database(database, 1) => single_instance(database, &here),
        Hold::Longhorn(_) => run(
            &format!(
                "Longhorn keeps PodDisruptionBudget {name} while a volume is attached to the Node, or has its last healthy replica there. To find that volume:"
            ),
            Command::new("kubectl get volumes.longhorn.io"),
        ),
        Hold::Database(..) => run(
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

fn last_replicas(volumes: &[String], here: &str) -> Advice {
    let inspect = Command::new("kubectl get volumes.longhorn.io").args(volumes.iter().take(5));
    let text = "These volumes have no healthy replica on another Node that is Ready and not cordoned. Add a replica to each, wait for its rebuild, or uncordon that Node. To see the volumes:";
    let release = Command::new("kubectl patch")
        .object("settings.longhorn.io", "node-drain-policy")
        .merge_patch(&json!({"value": "allow-if-replica-is-stopped"}));
    let offline = "To take the volumes offline instead, stop the pods that use them, and let Longhorn release stopped replicas. The setting applies to all volumes, so set it back to block-if-contains-last-replica afterward:";
    Advice::run(text, inspect, here).or([Advice::run(offline, release, here).risky()])
}

fn single_instance(database: &str, here: &str) -> Advice {
    let choice = |text: String, spec| {
        let patch = Command::new("kubectl patch").object("clusters.postgresql.cnpg.io", database);
        Advice::run(text, patch.merge_patch(&json!({"spec": spec})), here)
    };
    Advice {
        steps: vec![
            choice(
                format!(
                    "Database {database} has no replica that could take over. To add one, which needs its own volume:"
                ),
                json!({"instances": 2}),
            ),
            choice(
                "Or let the database stop while its Node is drained:".to_owned(),
                json!({"enablePDB": false}),
            ),
        ],
        ..Advice::note(
            "If Git manages the database, make the change there. To leave the pod running until the reboot instead, select it with spec.drain.skipSelector of the TalosCluster.",
        )
    }
}
