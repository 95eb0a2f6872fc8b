//! The public items of `ichor-api` up to e004a3ce. If one disappears, this module fails to compile.
//! Never delete a line. The `client.rs` of each later release lists its own items.
//!
//! b68d1e0 dropped `conditions::PAUSED` and `MachineReadyReason::Removing`, which no agent set.

use ichor_api::{
    audit, backup, cluster, common, conditions, config_patch, config_record, installation,
    kubernetes, machine, names, operation, reason, restore, rollout, target, upgrade,
};

#[allow(unused_imports, deprecated, reason = "the import is the check")]
mod items {
    use ichor_api::backup::{LISTED as _, SPOOL_VOLUME as _};
    use ichor_api::common::{MESSAGE, NOTE, find_condition, one_line, set_condition};
    use ichor_api::conditions::StandstillReason;
    use ichor_api::config_patch::PATCH_LIMIT;
    use ichor_api::config_record::RECORD_VERSION as _;
    use ichor_api::crd::all;
    use ichor_api::names::{
        CONSENT_ANNOTATIONS, OVERRIDE_ANNOTATIONS, format_etcd_id, lease_name, parse_etcd_id,
    };
    use ichor_api::rollout::natural_order as _;
    use ichor_api::upgrade::VERSION_PATTERN as _;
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
        backup::BackupSpec: schedule time_zone s3 recipients keep;
        backup::S3Bucket: endpoint region bucket prefix virtual_hosted_style ca
            credentials_secret_ref;
        backup::BackupRecord: key taken_at trigger size database_size revision machine;
        backup::BackupStatus: location recipients_hash due_at verified;
        cluster::KubernetesSpec: version;
        cluster::TalosSpec: version;
        cluster::TalosClusterSpec: backup rollout upgrades;
        cluster::RemovalRecord: operation;
        cluster::CanceledRollout: operation uid canceled_at done remaining;
        cluster::RolloutHold: operation cause token;
        cluster::TalosClusterStatus: restore_detection backup canceled_rollouts rollout_hold
            upgrade;
        config_patch::TalosConfigPatchSpec: adopt allow;
        config_record::HeldChange: map key value patch reason message;
        installation::Installation: image resolved_image previous_image state message rollback
            operation_uid boot_id log_cursor unmet_conditions reported;
        kubernetes::KubernetesProgress: step from unapplied_manifests;
        kubernetes::UnappliedManifest: object reason;
        machine::MachineIdentity: reset_by;
        machine::RemovalStatus: blocked_since;
        machine::TalosMachineStatus: pending_boot_changes held_changes boot_failure
            overwritten_configuration platform powers_off_after_reset api_server_version
            previous_talos_version installer rejoin_check reset installation;
        machine::RejoinCheck: token passed message;
        machine::ConfigurationEntry: previous version adopted_by saved legacy_merge preexisting;
        machine::PreviousValue: value patch superseded;
        machine::BootChange: map key value;
        machine::BootFailure: changes boot_id cause operation reverted;
        machine::ResetRequest: operation requested_by;
        operation::NodeOperation: mode;
        operation::RebootOperation: mode;
        operation::UpgradeOperation: talos kubernetes;
        operation::OperationMachine: reason skipped blocked_since workloads retried;
        operation::OperationAdmission: machine_uid requested_by;
        operation::TalosOperationStatus: blocked_since backup notice admission kubernetes;
        restore::RestoreDetection: raft_index boots hold held;
        restore::RecordedBoot: machine boot_id;
        restore::HeldWork: kind name;
        rollout::RolloutSpec: paused delay allow_downtime windows health_checks;
        rollout::MaintenanceWindow: schedule duration time_zone;
        rollout::HealthCheck: api_version kind namespace name selector expression;
        rollout::EvictedWorkload: namespace kind name ready;
        upgrade::UpgradesSpec: via backup installers;
        upgrade::Via: talos kubernetes;
        upgrade::InstallerChoice: target repository;
        upgrade::InstallerFacts: boot_id schematic factory secure_boot extensions configured_image
            installed_image endangered_kernel_args staged_configuration etcd_storage_version;
        upgrade::UpgradeStatus: talos_version kubernetes_version due operation hold reverted
            history;
        upgrade::UpgradeHold: reason message targets machines token;
        upgrade::UpgradeRecord: operation uid component to requested_at finished_at outcome;
        // e004a3ce
        audit::AuditRecord: action name uid detail user time;
        cluster::TalosClusterSpec: mode;
        cluster::EtcdMemberStatus: database;
        cluster::EtcdDatabase: size size_in_use quota;
        cluster::TakenBack: installation;
        cluster::CanceledRollout: requested_by;
        cluster::TalosClusterStatus: agent_version talosconfig_roles audit;
        config_patch::PatchedMachine: removing;
        config_record::HeldChange: generation;
        machine::TrialStatus: boot_id retries waiting;
        machine::Sender: namespace pod container_id;
        machine::Intent: sender;
        machine::TalosMachineStatus: trial;
        operation::OperationMachine: daemon_sets recovered_at blocking_pod missed_windows;
        restore::RestoreDetection: discarded_members discarded_cluster_machines;
        rollout::HealthCheck: allow_empty;
        rollout::AwaitedDaemonSet: namespace name revision containers;
        upgrade::InstallerChoice: extensions;
        upgrade::InstallerFacts: signed_image ignores_schematic_kernel_args outdated_etcd_args;
        upgrade::UpgradeHold: planned continues;
        upgrade::UpgradeRecord: requested_by;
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
        backup::BackupTrigger: Scheduled Manual Upgrade;
        backup::BackupStatus: is_overdue;
        cluster::TalosCluster: backup_status last_backup backup_prefix restore_detection
            restore_hold rollout max_unavailable is_local target_version via installers
            installer_for requires_upgrade_backup manages_versions target_id upgrade_status
            upgrade_hold up_to_date upgrade_is_due;
        conditions::IntentStep: leaves_etcd is_removal;
        config_record::HeldReason: Guarded NeedsUpgrade NeedsFile KeyUnavailable Unsupported;
        installation::InstallationState: Installing Installed Unconfirmed Failed Booted FellBack;
        installation::Installation: is_pending rollback_image;
        machine::TalosMachine: installation pending_installation reset pending_boot_changes
            boot_failure rejoin_check intent unready_control_plane installer_facts;
        operation::TalosOperation: is_rollout installs_talos kubernetes_target kubernetes_step
            is_automatic skips upgrade_request planned_for is_superseded;
        kubernetes::KubernetesStep: Preflight ApiServer Controllers Kubelet Manifests;
        kubernetes::UnappliedReason: ArgoCd Flux Helm OtherInventory UserManifest Deleted Obsolete;
        kubernetes::KubernetesReason: blocks;
        machine::Intent: call;
        machine::TalosMachineStatus: set_talos_version;
        operation::RebootMode: Default PowerCycle;
        operation::SnapshotLocation: is_empty;
        restore::HeldWorkKind: Removal Operation Join Configuration Upgrade;
        rollout::RolloutSpec: delay;
        rollout::HealthCheck: group_version;
        upgrade::BackupPolicy: Required Skip;
        upgrade::Component: Talos Kubernetes key ALL;
        upgrade::UpgradeOutcome: Complete Failed Canceled Superseded;
        conditions::UpgradeReason: needs_action;
        // e004a3ce
        audit::AuditAction: Paused Resumed Skipped StorageWaitSkipped OwnerAdded Canceled
            BackupDestinationSet BackupSettingsChanged BackupsDisabled UpgradeBackupSkipped
            VersionSet phrase;
        audit::AuditRecord: summary;
        cluster::Mode: Manage Observe;
        cluster::TalosCluster: backup_location is_observed observing is_at_rest discarded_members
            has_multiple_etcd_clusters untrusted_etcd installer_entry installer_for;
        cluster::TalosClusterStatus: holds_for_restore;
        machine::TalosMachine: failed_trial awaits_trial;
        operation::OperationAdmission: by;
        operation::TalosOperationSpec: is_privileged;
        operation::TalosOperation: requested_by;
        upgrade::InstallerFacts: needs_signed_image lists_extensions;
        reason::Remedy: RepairMachine RepairPeer RepairCluster CheckAgent UnblockDrain AllowDowntime
            FixGate Resume StopSender BootImage CorrectUpgrade CorrectPatch FixBackup DecideRemoval;
    }
};

#[test]
fn released_reasons_keep_their_names() {
    macro_rules! reasons {
        ($($type:ty: $($reason:ident)+;)+) => { $(
            for (reason, name) in [$((<$type>::$reason, stringify!($reason))),+] {
                assert_eq!(reason.as_str(), name);
                assert_eq!(<$type>::parse(name), Some(reason));
                assert!(<$type>::ALL.contains(&reason));
            }
        )+ };
    }
    reasons! {
        conditions::RemovalStep: Lock Check Drain LeaveEtcd Reset Confirm Finish;
        conditions::BlockedReason: ClusterLockHeld ClusterTransitioning LastControlPlane QuorumWouldBreak
            BelowDeclaredCount EtcdUnhealthy EtcdUnreachable QuorumLost LearnerPresent OtherMayLeave
            UnknownMember LastWorker LocalData DrainFailed Yielded LeaveFailed ResetFailed
            OutcomeUnknown IdentityMismatch Reinstalled DuplicateMachine NoHardwareUUID RoleMismatch
            NodeUnknown CredentialsInvalid NodeUnreachable ReadsTooSlow NoPartitions Rejoining
            Rejoined AwaitingWipe SkipResetNeeded Held ClusterMissing ClusterReplaced;
        conditions::NotJoinedReason: NeverVoter MemberGone NameTaken NotSeen;
        conditions::JoiningReason: Sending Starting CatchingUp ClusterLockHeld FingerprintChanged
            IdentityMismatch NoConfiguration NameTaken EtcdUnhealthy Refused TakesLong
            OutcomeUnknown;
        conditions::ConfigurationReason: Applied RebootPending Conflict Waiting Sending Refused NotWell;
        conditions::MachineReadyReason: Healthy NotApproved Rejected NodeUnreachable NodeNotReady Maintenance
            IdentityMismatch DuplicateMachine NoHardwareUUID RoleMismatch DuplicateAddress
            CredentialsInvalid EtcdUnhealthy ClusterMissing ClusterReplaced;
        conditions::TransitioningReason: EvenControlPlaneCount EvenVoterCount LearnerPresent
            StableControlPlaneCount;
        conditions::PatchReason: Applied Pending RebootPending Conflict Refused Unusable;
        conditions::ClusterReason: AllHealthy UnknownMember AbandonedRemoval DuplicateCluster EtcdUnhealthy
            EtcdUnreachable QuorumLost CredentialsInvalid OwnCluster KubernetesUnreachable Held
            TearingDown NoMachines NotWipedSeenAgain;
        conditions::RecordedReason: NotActedOn;
        conditions::RolloutReason: RolloutPaused WindowClosed HealthCheckFailed HealthCheckForbidden
            StorageRecovering StorageUnknown WorkloadsNotReady Delay MaxUnavailable BackingUp
            BackupUnavailable;
        conditions::UpgradeReason: VersionsMatch Upgrading UpgradeWaiting UpgradeStalled
            UpgradeCanceled MachineSkipped RolledBack ExplicitUpgrade Restored MachineUnknown
            UnknownVersion UnsupportedPair MinorSkipped Downgrade EtcdDowngrade NotUpgradable
            InstallerUnknown InstallerMismatch KernelArgsEndangered ConfigurationStaged
            BackupRequired;
        conditions::BackupReason: Verified PruneFailed NoBackup BackingUp BackupNotConfigured
            BackupCredentialsInvalid BucketUnavailable UploadFailed SnapshotFailed DatabaseDamaged
            SpoolUnavailable ReadBackFailed BackupTimedOut;
        conditions::RestoredReason: RaftIndexDecreased AllControlPlanesRebooted
            ControlPlanesUnreachable Acknowledged;
        conditions::SchedulableReason: AcceptsPods Cordoned Tainted;
        conditions::BlockedReason: Restored CannotRejoin;
        conditions::JoiningReason: Restored;
        conditions::ConfigurationReason: NeedsUpgrade NeedsFile Reverted;
        conditions::NodeReadyReason: KubeletReady KubeletNotReady;
        conditions::ControlPlaneReason: StaticPodsReady StaticPodNotReady StaticPodsUnknown;
        conditions::PatchReason: NotActedOn;
        conditions::LegacyRulesReason: TalosRules UnchangedSinceUpgrade;
        conditions::IntentStep: LeaveEtcd RemoveMember Reset Join Configure RevertTrial Reboot
            Shutdown PinImages Install UpgradeKubernetes Unknown;
        installation::InstallReason: PullingInstaller InstallerUnavailable Installing InstallFailed
            InstallUnconfirmed UpgradePending FallbackBoot NoPreviousImage;
        kubernetes::KubernetesReason: PreflightFailed RemovedFeatureInUse PullingImages
            ImageUnavailable ConfigurationInProgress UpgradingComponent ComponentNotReady
            DowntimeNotAllowed ApplyingManifests ManifestFailed;
        // e004a3ce
        conditions::RolloutReason: DaemonSetNotReady;
        conditions::UpgradeReason: EtcdIncompatible ExtensionMissing ObserveMode;
        conditions::ObservingReason: ObserveMode FinishingWork;
        conditions::BlockedReason: MultipleEtcdClusters ObserveMode;
        conditions::JoiningReason: ObserveMode;
        conditions::ConfigurationReason: ObserveMode;
        conditions::MachineReadyReason: StaleEtcdData;
        conditions::ClusterReason: MultipleEtcdClusters ObserveMode;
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
        (conditions::OBSERVING, "Observing"),
        (names::AUTOMATIC_USER, "system:ichor:automatic"),
        (names::ONLY_PENDING, "ichor.maesh.dev/only-pending"),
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
        (conditions::NODE_READY, "NodeReady"),
        (conditions::CONTROL_PLANE_READY, "ControlPlaneReady"),
        (conditions::RESTORED, "Restored"),
        (conditions::UP_TO_DATE, "UpToDate"),
        (conditions::LEGACY_RULES, "LegacyRules"),
        (conditions::SCHEDULABLE, "Schedulable"),
        (conditions::BACKED_UP, "BackedUp"),
        (names::RESUME_ROLLOUT, "ichor.maesh.dev/resume-rollout"),
        (names::RESUME_UPGRADE, "ichor.maesh.dev/resume-upgrade"),
        (names::PAUSE, "ichor.maesh.dev/pause"),
        (names::SKIP, "ichor.maesh.dev/skip"),
        (
            names::SKIP_STORAGE_WAIT,
            "ichor.maesh.dev/skip-storage-wait",
        ),
        (names::AUTOMATIC, "ichor.maesh.dev/automatic"),
        (names::CHECK_REJOIN, "ichor.maesh.dev/check-rejoin"),
        (
            names::AGGREGATE_TO_HEALTH_CHECKS,
            "ichor.maesh.dev/aggregate-to-health-checks",
        ),
        (
            names::OVERRIDE_RECEIPT,
            "the Ichor agent received this override",
        ),
    ] {
        assert_eq!(current, released);
    }
}

#[test]
fn released_reasons_of_waits_keep_their_names() {
    let released = "Healthy AllHealthy Applied VersionsMatch Verified Acknowledged AcceptsPods
        Cordoned Tainted KubeletReady StaticPodsReady StableControlPlaneCount TalosRules
        UnchangedSinceUpgrade Complete Skipped Pending Running Lock Check Drain LeaveEtcd Reset
        Confirm Finish Sending Starting CatchingUp Staging Sent ComingBack AwaitingDaemonSets
        APIDowntime Upgrading Installing PullingInstaller PullingImages UpgradingComponent
        ApplyingManifests BackingUp TearingDown Teardown RolloutPaused WindowClosed Delay
        RebootPending Rejected RolloutHeld RolloutCanceled PoweredOff NotWiped ObserveMode
        ClusterLockHeld Yielded Queued Waiting UpgradeWaiting OtherMayLeave WorkloadsNotReady
        ConfigurationInProgress LearnerPresent Rejoining OutcomeUnknown FinishingWork
        StorageRecovering NodeUnreachable NodeNotReady KubeletNotReady IdentityMismatch
        DuplicateMachine DuplicateAddress RoleMismatch NodeUnknown NoHardwareUUID Maintenance
        NotApproved AwaitingPowerOn StaticPodNotReady StaticPodsUnknown ComponentNotReady
        NeverVoter MemberGone NameTaken NotSeen FingerprintChanged NoConfiguration TakesLong
        MachineUnknown StaleEtcdData ClusterTransitioning EvenControlPlaneCount EvenVoterCount
        ControlPlaneMissing LastControlPlane QuorumWouldBreak BelowDeclaredCount EtcdUnhealthy
        EtcdUnreachable QuorumLost UnknownMember CredentialsInvalid ReadsTooSlow
        MultipleEtcdClusters AgentNotReporting Deleting DuplicateCluster OwnCluster
        KubernetesUnreachable NoMachines ClusterMissing ClusterReplaced DrainFailed
        DowntimeNotAllowed LastWorker HealthCheckFailed HealthCheckForbidden StorageUnknown
        MaxUnavailable BackupUnavailable DaemonSetNotReady Held Failed Paused Restored
        RaftIndexDecreased AllControlPlanesRebooted ControlPlanesUnreachable UpgradeStalled
        UpgradeCanceled MachineSkipped RolledBack ExplicitUpgrade InstallFailed
        InstallUnconfirmed FallbackBoot ManifestFailed UpgradePending UnknownVersion
        UnsupportedPair MinorSkipped Downgrade EtcdDowngrade NotUpgradable InstallerUnknown
        InstallerMismatch KernelArgsEndangered ConfigurationStaged BackupRequired
        EtcdIncompatible InstallerUnavailable NoPreviousImage PreflightFailed
        RemovedFeatureInUse ImageUnavailable ExtensionMissing Conflict Refused NeedsUpgrade
        NeedsFile NotWell Reverted Unusable NotActedOn PruneFailed NoBackup BackupNotConfigured
        BackupCredentialsInvalid BucketUnavailable UploadFailed SnapshotFailed DatabaseDamaged
        SpoolUnavailable ReadBackFailed BackupTimedOut LocalData LeaveFailed ResetFailed
        Reinstalled NoPartitions Rejoined AwaitingWipe SkipResetNeeded CannotRejoin
        AbandonedRemoval Abandoned NotWipedSeenAgain SeenAgain ForeignFinalizer";
    for name in released.split_whitespace() {
        let reason = reason::Reason::parse(name).unwrap_or_else(|| panic!("{name} is gone"));
        assert_eq!(reason.as_str(), name);
    }
}
