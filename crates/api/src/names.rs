//! The names of Ichor's annotations, labels, finalizers and Leases.
//!
//! `make generate` copies the first paragraph of each comment to `docs/reference/resources.md`, to which the links are relative.

use sha2::{Digest, Sha256};

/// API group of every Ichor resource.
pub const GROUP: &str = "ichor.maesh.dev";
/// The one served version.
pub const VERSION: &str = "v1alpha1";
/// The RBAC verb that allows a caller to override safety checks.
pub const OVERRIDE_VERB: &str = "override";
/// Stands for the agent in records of who requested an operation.
pub const AUTOMATIC_USER: &str = "system:ichor:automatic";
/// The field manager for all writes by the agent and the plugin. It must not start with `kubectl`,
/// because Flux reverts the fields of such managers.
pub const FIELD_MANAGER: &str = "ichor";
/// The field manager with which the plugin creates an object that belongs in Git. Admission records
/// such a creation as an override.
pub const OVERRIDE_FIELD_MANAGER: &str = "ichor-override";

/// Finalizer on a TalosMachine: stays until the removal has finished or is canceled.
pub const MACHINE_FINALIZER: &str = "ichor.maesh.dev/machine-removal";
/// Finalizer on a TalosCluster: stays until its machines are orphaned or wiped.
pub const CLUSTER_FINALIZER: &str = "ichor.maesh.dev/cluster-teardown";
/// Finalizer on a TalosOperation: stays until the operation has ended.
pub const OPERATION_FINALIZER: &str = "ichor.maesh.dev/operation";
/// The prefix of all Ichor finalizers.
pub const FINALIZER_PREFIX: &str = "ichor.maesh.dev/";

/// Annotation on a TalosMachine or TalosCluster: allows deletion. The value is `true`.
pub const ALLOW_DELETE: &str = "ichor.maesh.dev/allow-delete";
/// Annotation on a TalosMachine: cancels a removal, until the machine starts to leave etcd. `cancel` sets
/// it to `true`.
pub const CANCEL_REMOVAL: &str = "ichor.maesh.dev/cancel-removal";
/// Annotation on a TalosMachine: resumes a held removal. `remove` sets it to `status.removal.hold`.
pub const CONTINUE_REMOVAL: &str = "ichor.maesh.dev/continue-removal";
/// Annotation on a TalosOperation, TalosCluster or TalosMachine: resumes an operation, a restored cluster or a
/// reverted change. `resume` sets it to a token from the status.
pub const RESUME: &str = "ichor.maesh.dev/resume";
/// Annotation on a TalosCluster: restarts a canceled automatic rollout. `resume` sets it to
/// `status.rolloutHold.token`.
pub const RESUME_ROLLOUT: &str = "ichor.maesh.dev/resume-rollout";
/// Annotation on a TalosCluster or TalosOperation: lets the cluster's patches, or the operation, start now.
/// [`start`](taloscluster.md#start-a-change-now) sets it to JSON with the UIDs and generations that it covers, the
/// ignored checks and its expiry.
///
/// The value is a [`crate::start::Start`].
pub const START: &str = "ichor.maesh.dev/start";
/// Annotation on a TalosCluster: releases held automatic upgrades. `resume` sets it to `status.upgrade.hold.token`.
pub const RESUME_UPGRADE: &str = "ichor.maesh.dev/resume-upgrade";
/// Annotation on a TalosCluster: releases the work that is held after an [upgrade of Ichor](../install.md#upgrade-ichor).
/// `resume` sets it to `status.formatVersion`.
pub const RESUME_MIGRATION: &str = "ichor.maesh.dev/resume-migration";
/// Annotation on a TalosOperation: pauses a rollout until the annotation is removed. `pause` sets it to `true`.
pub const PAUSE: &str = "ichor.maesh.dev/pause";
/// Annotation on a TalosOperation: names the TalosMachines that a rollout skips, separated by commas. `resume
/// --skip` sets it.
pub const SKIP: &str = "ichor.maesh.dev/skip";
/// Annotation on a TalosOperation or TalosCluster: continues a rollout without [waiting for
/// storage](../storage.md). The value is `true`.
pub const SKIP_STORAGE_WAIT: &str = "ichor.maesh.dev/skip-storage-wait";
/// Annotation on a TalosOperation or TalosCluster: continues a rollout without waiting for these claims,
/// CephClusters or DiskPools. The value is `NAMESPACE/NAME,...`.
pub const IGNORE_STORAGE: &str = "ichor.maesh.dev/ignore-storage";
/// Annotation on a TalosOperation: whether the reboot or shutdown of one machine waits for storage. The value is
/// `true` or `false`. By default, a reboot waits and a shutdown does not.
pub const WAIT_FOR_STORAGE: &str = "ichor.maesh.dev/wait-for-storage";
/// Annotation on a TalosOperation: marks an operation that the agent created. The value identifies its cause.
pub const AUTOMATIC: &str = "ichor.maesh.dev/automatic";
/// Annotation on a TalosOperation: the Talos version that a rollback [returns to](../rollouts.md#undo-an-upgrade).
/// `undo` sets it. Immutable.
pub const RETURN_TO: &str = "ichor.maesh.dev/return-to";
/// Annotation on a TalosOperation or TalosConfigPatch: the upgrade or the commit that it undoes. `undo` sets it.
/// Immutable on an operation.
pub const UNDOES: &str = "ichor.maesh.dev/undoes";
/// Annotation on a TalosOperation: the name of the operation before it in the same upgrade. The agent sets it.
pub const PARENT: &str = "ichor.maesh.dev/parent";
/// Annotation on a TalosOperation: skips a machine whose reboot would apply no configuration change. `reboot
/// --pending` sets it to `true`.
pub const ONLY_PENDING: &str = "ichor.maesh.dev/only-pending";
/// Annotation on a TalosMachine: finishes the removal of a dead machine without a wipe. The value is `true`.
pub const SKIP_RESET: &str = "ichor.maesh.dev/skip-reset";
/// Annotation on a TalosMachine: accepts the loss of [local data](../storage.md#local-data). The value is
/// a list as for `remove --accept-data-loss`, such as `NAMESPACE/CLAIM,…` or `*`.
pub const ACCEPT_DATA_LOSS: &str = "ichor.maesh.dev/accept-data-loss";
/// Annotation on a TalosMachine: finishes a removal although the machine rejoined. The value is `true`.
pub const ACCEPT_REJOIN: &str = "ichor.maesh.dev/accept-rejoin";
/// Annotation on a TalosMachine: recreates the object after the wipe, for an administrator to approve. `replace`
/// sets it, unless you pass `--with`.
pub const JOIN_AGAIN: &str = "ichor.maesh.dev/join-again";
/// Annotation on a TalosMachine: each new value requests the [configuration
/// checks](talosmachine.md#configuration-checks), whose result is `status.rejoinCheck`. `replace` sets it.
pub const CHECK_REJOIN: &str = "ichor.maesh.dev/check-rejoin";
/// Annotation on a TalosMachine: accepts replaced hardware. The value is the hardware UUID.
pub const ACCEPT_HARDWARE: &str = "ichor.maesh.dev/accept-hardware";
/// Annotation on a TalosMachine: assigns an etcd member. The value is 16 hex digits.
pub const ETCD_MEMBER_ID: &str = "ichor.maesh.dev/etcd-member-id";
/// Annotation on a TalosMachine: allows removal of the last worker. The value is `true`.
pub const ALLOW_LAST_WORKER: &str = "ichor.maesh.dev/allow-last-worker";
/// Annotation on a TalosMachine: accepts a recreated TalosCluster. The value is its UID.
pub const ADOPT_CLUSTER: &str = "ichor.maesh.dev/adopt-cluster";
/// Annotation on a TalosMachine: overwrites changes made outside Ichor. `config apply` sets it to the token from
/// `conflict`.
pub const OVERWRITE_CONFIGURATION: &str = "ichor.maesh.dev/overwrite-configuration";
/// Annotation on a TalosMachine: accepts the [losses](taloscluster.md#damage-and-recovery) of the last change. The value is the
/// token that `resume --accept-loss` sets.
pub const ACCEPT_LOSS: &str = "ichor.maesh.dev/accept-loss";
/// Annotation on a TalosMachine: rollouts [pass over this worker](taloscluster.md#order-and-concurrency)
/// while it is off. The value is `true`.
pub const MAY_BE_OFF: &str = "ichor.maesh.dev/may-be-off";
/// Annotation on a TalosMachine: relies on the pod of an API server that the agent [cannot
/// reach](talosmachine.md#api-server-readiness). The value is `true`.
pub const ACCEPT_CLOSED_PORT: &str = "ichor.maesh.dev/accept-closed-port";
/// Annotation on a TalosCluster: clears an entry in `status.notWiped` or `status.abandoned`. The value is the
/// hardware UUID, or the UID of the TalosMachine.
pub const FORGET: &str = "ichor.maesh.dev/forget";
/// The annotations that resolve a blocked removal. Changing only these on an object that is being
/// deleted does not count as a GitOps write.
pub const CONSENT_ANNOTATIONS: [&str; 7] = [
    ALLOW_DELETE,
    CANCEL_REMOVAL,
    SKIP_RESET,
    ACCEPT_DATA_LOSS,
    CONTINUE_REMOVAL,
    ACCEPT_REJOIN,
    JOIN_AGAIN,
];
/// The TalosMachine annotations that require the verb `override` to set, apart from [`ACCEPT_LOSS`].
pub const OVERRIDE_ANNOTATIONS: [&str; 4] = [
    ALLOW_LAST_WORKER,
    ADOPT_CLUSTER,
    ETCD_MEMBER_ID,
    OVERWRITE_CONFIGURATION,
];

/// Label on a Secret: declares the [purpose of the Secret](../install.md#secrets). Ichor never uses the Secret
/// for another purpose.
pub const CREDENTIALS: &str = "ichor.maesh.dev/credentials";
/// Annotation on a Secret: names the only host that receives the Git token. The value is `HOST[:PORT]`.
pub const CREDENTIALS_HOST: &str = "ichor.maesh.dev/host";

/// Label on a ClusterRole: grants its rules to the agent, for [health checks](taloscluster.md#health-checks). The value
/// is `true`.
pub const AGGREGATE_TO_HEALTH_CHECKS: &str = "ichor.maesh.dev/aggregate-to-health-checks";

/// Label on a Namespace: prevents deletion while the namespace contains TalosMachines. The value is `true`. Set on
/// `ichor-clusters` by default.
pub const GUARD_LABEL: &str = "ichor.maesh.dev/guard";

/// Annotation on a Node: the UID of the operation that cordoned the Node. The agent uncordons only Nodes with this
/// annotation.
pub const CORDONED_BY: &str = "ichor.maesh.dev/cordoned-by";
/// Annotation on a Node: the [labels](talosconfigpatch.md#label-and-taint-workers) that the agent has set, separated by commas.
/// The agent removes
/// only these.
pub const OWNED_LABELS: &str = "ichor.maesh.dev/owned-labels";

/// The namespace for clusters in the shipped manifests. The agent has access to it by default.
pub const CLUSTERS_NAMESPACE: &str = "ichor-clusters";
/// The agent's namespace in the shipped manifests.
pub const AGENT_NAMESPACE: &str = "ichor-system";
/// The agent's ServiceAccount in the shipped manifests.
pub const AGENT_SERVICE_ACCOUNT: &str = "ichor-agent";
/// Value of the agent pods' `app.kubernetes.io/name` label.
pub const AGENT_APP: &str = "ichor-agent";

/// The name of the Lease that is `cluster`'s lock, in the cluster's namespace.
///
/// `ichor-<cluster>`; where that would pass 253 characters, cut and ended with a
/// hash of the whole name, so that two long names never share a lock.
///
/// ```
/// assert_eq!(ichor_api::names::lease_name("demo"), "ichor-demo");
/// ```
pub fn lease_name(cluster: &str) -> String {
    const LIMIT: usize = 253;
    let name = format!("ichor-{cluster}");
    if name.len() <= LIMIT {
        return name;
    }
    let hash = format!("{:.16x}", Sha256::digest(cluster.as_bytes()));
    // Kubernetes names are ASCII, but user input may not be.
    let cut = name.floor_char_boundary(LIMIT - hash.len() - 1);
    format!("{}-{hash}", name[..cut].trim_end_matches(['.', '-']))
}

/// Formats an etcd member or cluster ID the way etcd and Talos print it:
/// 16 lower-case hex digits.
pub fn format_etcd_id(id: u64) -> String {
    format!("{id:016x}")
}

/// Parses an ID in the format of [`format_etcd_id`]. Leading zeros are optional.
pub fn parse_etcd_id(text: &str) -> Option<u64> {
    let text = text.trim();
    let text = text.strip_prefix("0x").unwrap_or(text);
    if text.is_empty() || text.len() > 16 {
        return None;
    }
    u64::from_str_radix(text, 16).ok()
}

/// The admission warning that tells the plugin that an agent received its override.
///
/// The webhook fails open for users with the verb `override`, so a response without this warning
/// means that no agent saw the write. Plugins of other versions compare the exact text.
pub const OVERRIDE_RECEIPT: &str = "the Ichor agent received this override";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_cluster_names_get_distinct_leases_of_legal_length() {
        let one = lease_name(&format!("{}a", "x".repeat(252)));
        let two = lease_name(&format!("{}b", "x".repeat(252)));
        assert!(one.len() <= 253 && two.len() <= 253);
        assert_ne!(one, two);
        assert_eq!(lease_name(&"x".repeat(247)).len(), 253);
    }

    #[test]
    fn member_ids_keep_their_leading_zeros() {
        assert_eq!(format_etcd_id(0x0abc), "0000000000000abc");
        assert_eq!(parse_etcd_id("0000000000000abc"), Some(0x0abc));
        assert_eq!(parse_etcd_id("0xABC"), Some(0x0abc));
        assert_eq!(parse_etcd_id(""), None);
        assert_eq!(parse_etcd_id("00000000000000abc"), None);
        assert_eq!(parse_etcd_id("member"), None);
    }
}
