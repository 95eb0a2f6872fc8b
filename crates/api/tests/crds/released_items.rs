//! The public items of `ichor-api` in 2bda4db and b68d1e0. If one disappears, this module fails to
//! compile. Add the items of each new release, and never delete a line.
//!
//! b68d1e0 dropped `conditions::PAUSED` and `MachineReadyReason::Removing`, which no agent set.

use ichor_api::{cluster, common, conditions, config_patch, machine, names, operation, target};

#[allow(unused_imports, deprecated, reason = "the import is the check")]
mod items {
    use ichor_api::common::{MESSAGE, NOTE, find_condition, one_line, set_condition};
    use ichor_api::conditions::StandstillReason;
    use ichor_api::config_patch::PATCH_LIMIT;
    use ichor_api::crd::all;
    use ichor_api::names::{
        CONSENT_ANNOTATIONS, OVERRIDE_ANNOTATIONS, format_etcd_id, lease_name, parse_etcd_id,
    };
    use ichor_api::{
        Condition, ConditionStatus, MachineRole, SecretReference, TalosCluster, TalosClusterSpec,
        TalosClusterStatus, TalosConfigPatch, TalosConfigPatchSpec, TalosConfigPatchStatus,
        TalosMachine, TalosMachineSpec, TalosMachineStatus, TalosOperation, TalosOperationSpec,
        TalosOperationStatus,
    };
}

macro_rules! fields {
    ($($type:ty: $($field:ident)+;)+) => { $($(let _ = std::mem::offset_of!($type, $field);)+)+ };
}

macro_rules! variants_and_methods {
    ($($type:ty: $($item:ident)+;)+) => { $($(let _ = <$type>::$item;)+)+ };
}

const _: () = {
    fields! {
        cluster::ControlPlaneSpec: count;
        cluster::WorkersSpec: max_unavailable;
        cluster::GitOpsSpec: repository branch path provider credentials_secret_ref;
        cluster::KubernetesSpec: credentials_secret_ref;
        cluster::TalosSpec: credentials_secret_ref config_secret_ref;
        cluster::TalosClusterSpec: control_plane workers schedulable approval gitops kubernetes
            talos deletion_policy drain configuration;
        cluster::ConfigurationSpec: reboots settle;
        cluster::RoleCounts: declared approved healthy;
        cluster::EtcdMemberStatus: id name peer_urls machine learner started healthy unhealthy_since
            message;
        cluster::EtcdAlarm: member_id alarm;
        cluster::EtcdStatus: members leader voters healthy learners alarms message observed_at
            cluster_id;
        cluster::LockStatus: holder operation since until;
        cluster::NotWiped: machine hardware_uuid address since seen_again_at;
        cluster::AbandonedRemoval: machine uid node hardware_uuid address step since message;
        cluster::TakenBack: name uid labels annotations spec identity configuration;
        cluster::OverrideRecord: verb kind name changed user time settled;
        cluster::RemovalRecord: machine uid requested_by requested_at finished_at outcome;
        cluster::TeardownStatus: policy since may_finish remaining message;
        cluster::TalosClusterStatus: conditions observed_generation control_planes workers etcd
            talosconfig_expires_at lock not_wiped abandoned taken_back overrides removals teardown;
        common::Condition: type_ status observed_generation last_transition_time reason message;
        common::SecretReference: name;
        common::DrainOptions: empty_dir unmanaged grace_period_seconds timeout skip_selector;
        config_patch::TalosConfigPatchSpec: cluster_ref target priority patch patch_from;
        config_patch::PatchSource: secret_key_ref;
        config_patch::SecretKeyReference: name key;
        config_patch::PatchedMachine: name state reason message since;
        config_patch::TalosConfigPatchStatus: conditions observed_generation applied staged refused
            machines;
        machine::ClusterReference: name;
        machine::TalosMachineSpec: cluster_ref role approved rejected address node_name join drain;
        machine::MachineIdentity: hardware_uuid node_id etcd_member_id etcd_member_name
            etcd_peer_urls superseded_member_id node_uid node_name address machine_type cluster_uid
            etcd_cluster_id;
        machine::Intent: step operation instance deadline deadline_seconds node_id boot_id
            hardware_uuid member_id lease_uid lease_transitions wipe reboot services_stopped;
        machine::RemovalStepStatus: name started_at finished_at;
        machine::RemovalStatus: step steps wiped confirmed leave_boot_id left_member_id leave_by_id
            not_wiped dead_at hold last_worker_waived_by requested_by;
        machine::BudgetStatus: name allowed current desired;
        machine::DrainPodStatus: namespace name since reason budget message;
        machine::DrainStatus: total evicted remaining started_at last_pass_at pods;
        machine::MaintenanceStatus: fingerprint hardware_uuid disks;
        machine::TalosMachineStatus: conditions observed_generation identity intent maintenance
            configuration removal drain talos_version kubernetes_version;
        machine::ConfigurationEntry: map key value before replaces found patch state boot_id;
        operation::MachineReference: name;
        operation::NodeOperation: machine_ref action override_rules override_reason
            break_glass_reason;
        operation::RebootOperation: target;
        operation::UpgradeOperation: image target;
        operation::RollbackOperation: target;
        operation::ObjectLocation: endpoint region bucket key credentials_secret_ref;
        operation::SnapshotLocation: file s3;
        operation::EtcdSnapshotOperation: machine_ref destination;
        operation::EtcdRestoreOperation: machine_ref source skip_hash_check;
        operation::TalosOperationSpec: cluster_ref node reboot upgrade rollback etcd_snapshot
            etcd_restore;
        operation::OperationMachine: name phase message boot_id started_at finished_at;
        operation::TalosOperationStatus: conditions observed_generation operation phase progress
            message hold machines started_at finished_at;
        target::SelectorRequirement: key operator values;
        target::MachineSelector: match_labels match_expressions;
        target::MachineTarget: role machines selector;
    }
    variants_and_methods! {
        cluster::Schedulable: True False Auto;
        cluster::Approval: Relaxed Strict;
        cluster::GitProvider: Github Gitlab Gitea Forgejo;
        cluster::DeletionPolicy: Orphan Reset as_str;
        cluster::Reboots: Manual Automatic;
        cluster::AlarmKind: NoSpace Corrupt Unknown;
        cluster::RemovalOutcome: Wiped NotSeenAgain NotWiped TakenBack as_str;
        cluster::TalosCluster: is_being_deleted is_torn_down has_finalizer annotation consents
            drain_options;
        common::ConditionStatus: True False Unknown as_str;
        common::EmptyDirPolicy: Evict Refuse;
        common::UnmanagedPolicy: Refuse Evict;
        common::DrainOptions: overridden_by;
        config_patch::PatchState: Pending Applied Staged Refused;
        config_patch::TalosConfigPatch: is_being_deleted;
        machine::MachineRole: ControlPlane Worker as_str;
        machine::EntryState: Sending Tried Failed Applied Staged Conflict TakenBack;
        machine::ConfigurationEntry: is_open is_document is_on_its_way is_of;
        machine::TalosMachineStatus: waiver;
        machine::TalosMachine: is_being_deleted has_finalizer kept_by_others waits_for_boot conflict
            is_control_plane annotation consents identity drain_under_way is_drained has_finished
            is_past_leave is_past_return condition;
        operation::NodeAction: Reboot Shutdown Reset as_str;
        operation::OperationPhase: Pending Running Paused Complete Failed as_str is_over;
        operation::NodeOperation: is_override;
        operation::TalosOperationSpec: operation;
        operation::TalosOperation: phase current annotation is_being_deleted;
        target::SelectorOperator: In NotIn Exists DoesNotExist;
        target::MachineSelector: matches;
        target::MachineTarget: includes;
    }
};

#[test]
fn released_reasons_keep_their_names() {
    macro_rules! reasons {
        ($($type:ident: $($reason:ident)+;)+) => { $(
            for (reason, name) in [$((conditions::$type::$reason, stringify!($reason))),+] {
                assert_eq!(reason.as_str(), name);
                assert_eq!(conditions::$type::parse(name), Some(reason));
                assert!(conditions::$type::ALL.contains(&reason));
            }
        )+ };
    }
    reasons! {
        RemovalStep: Lock Check Drain LeaveEtcd Reset Confirm Finish;
        BlockedReason: ClusterLockHeld ClusterTransitioning LastControlPlane QuorumWouldBreak
            BelowDeclaredCount EtcdUnhealthy EtcdUnreachable QuorumLost LearnerPresent OtherMayLeave
            UnknownMember LastWorker LocalData DrainFailed Yielded LeaveFailed ResetFailed
            OutcomeUnknown IdentityMismatch Reinstalled DuplicateMachine NoHardwareUUID RoleMismatch
            NodeUnknown CredentialsInvalid NodeUnreachable ReadsTooSlow NoPartitions Rejoining
            Rejoined AwaitingWipe SkipResetNeeded Held ClusterMissing ClusterReplaced;
        NotJoinedReason: NeverVoter MemberGone NameTaken NotSeen;
        JoiningReason: Sending Starting CatchingUp ClusterLockHeld FingerprintChanged
            IdentityMismatch NoConfiguration NameTaken EtcdUnhealthy Refused TakesLong
            OutcomeUnknown;
        ConfigurationReason: Applied RebootPending Conflict Waiting Sending Refused NotWell;
        MachineReadyReason: Healthy NotApproved Rejected NodeUnreachable NodeNotReady Maintenance
            IdentityMismatch DuplicateMachine NoHardwareUUID RoleMismatch DuplicateAddress
            CredentialsInvalid EtcdUnhealthy ClusterMissing ClusterReplaced;
        TransitioningReason: EvenControlPlaneCount EvenVoterCount LearnerPresent
            StableControlPlaneCount;
        PatchReason: Applied Pending RebootPending Conflict Refused Unusable;
        ClusterReason: AllHealthy UnknownMember AbandonedRemoval DuplicateCluster EtcdUnhealthy
            EtcdUnreachable QuorumLost CredentialsInvalid OwnCluster KubernetesUnreachable Held
            TearingDown NoMachines NotWipedSeenAgain;
        RecordedReason: NotActedOn;
    }
}

#[test]
fn released_condition_types_annotations_and_labels_keep_their_names() {
    for (current, released) in [
        (conditions::COMPLETE, "Complete"),
        (conditions::CONFIG_APPLIED, "ConfigApplied"),
        (conditions::FAILED, "Failed"),
        (conditions::HEALTHY, "Healthy"),
        (conditions::JOINED, "Joined"),
        (conditions::JOINING, "Joining"),
        (conditions::NOT_ACTED_ON, "NotActedOn"),
        (conditions::PROGRESSING, "Progressing"),
        (conditions::READY, "Ready"),
        (conditions::REMOVAL, "Removal"),
        (conditions::TRANSITIONING, "Transitioning"),
        (names::ACCEPT_DATA_LOSS, "ichor.maesh.dev/accept-data-loss"),
        (names::ACCEPT_HARDWARE, "ichor.maesh.dev/accept-hardware"),
        (names::ACCEPT_REJOIN, "ichor.maesh.dev/accept-rejoin"),
        (names::ADOPT_CLUSTER, "ichor.maesh.dev/adopt-cluster"),
        (names::AGENT_APP, "ichor-agent"),
        (names::AGENT_NAMESPACE, "ichor-system"),
        (names::AGENT_SERVICE_ACCOUNT, "ichor-agent"),
        (names::ALLOW_DELETE, "ichor.maesh.dev/allow-delete"),
        (
            names::ALLOW_LAST_WORKER,
            "ichor.maesh.dev/allow-last-worker",
        ),
        (names::CANCEL_REMOVAL, "ichor.maesh.dev/cancel-removal"),
        (names::CLUSTERS_NAMESPACE, "ichor-clusters"),
        (names::CLUSTER_FINALIZER, "ichor.maesh.dev/cluster-teardown"),
        (names::CONTINUE_REMOVAL, "ichor.maesh.dev/continue-removal"),
        (names::CORDONED_BY, "ichor.maesh.dev/cordoned-by"),
        (names::CREDENTIALS, "ichor.maesh.dev/credentials"),
        (names::CREDENTIALS_HOST, "ichor.maesh.dev/host"),
        (names::ETCD_MEMBER_ID, "ichor.maesh.dev/etcd-member-id"),
        (names::FIELD_MANAGER, "ichor"),
        (names::FINALIZER_PREFIX, "ichor.maesh.dev/"),
        (names::FORGET, "ichor.maesh.dev/forget"),
        (names::GROUP, "ichor.maesh.dev"),
        (names::GUARD_LABEL, "ichor.maesh.dev/guard"),
        (names::JOIN_AGAIN, "ichor.maesh.dev/join-again"),
        (names::MACHINE_FINALIZER, "ichor.maesh.dev/machine-removal"),
        (names::OPERATION_FINALIZER, "ichor.maesh.dev/operation"),
        (names::OVERRIDE_VERB, "override"),
        (
            names::OVERWRITE_CONFIGURATION,
            "ichor.maesh.dev/overwrite-configuration",
        ),
        (names::RESUME, "ichor.maesh.dev/resume"),
        (names::SKIP_RESET, "ichor.maesh.dev/skip-reset"),
        (names::VERSION, "v1alpha1"),
    ] {
        assert_eq!(current, released);
    }
}
