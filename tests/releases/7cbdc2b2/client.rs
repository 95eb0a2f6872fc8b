//! A program that was written against `ichor-api` at 7cbdc2b2. Never edit this file: if it no
//! longer compiles or passes, the crate has broken its clients.

#![allow(
    warnings,
    clippy::all,
    clippy::pedantic,
    clippy::restriction,
    reason = "later lints and deprecations do not break a client"
)]

use ichor_api::*;

/// Without `..`, a new field or `non_exhaustive` is an error.
macro_rules! destructure {
    ($($type:path { $($fields:tt)* })+) => {
        $(const _: fn($type) = |$type { $($fields)* }| {};)+
    };
}

/// Without `_`, a new variant or `non_exhaustive` is an error.
macro_rules! match_all {
    ($($type:path { $($variant:ident $(($($field:tt),+))?)+ $(; $rest:tt)? })+) => {
        $(const _: fn($type) = |value| {
            use $type as Type;
            match value {
                $(Type::$variant $(($($field),+))? => {})+
                $($rest => {})?
            }
        };)+
    };
}

macro_rules! methods {
    ($($type:ty { $($method:ident)+ })+) => {
        const _: fn() = || { $($(let _ = <$type>::$method;)+)+ };
    };
}

macro_rules! items {
    ($($module:ident { $($item:ident)+ })+) => {
        $($(use ichor_api::$module::$item as _;)+)+
    };
}

destructure! {
    api_server::ApiServerStatus { probed, unresponsive, holds_virtual_ip, can_move_virtual_ip, terminates_watches,
        .. }
    api_server::Handover { address, link, digest, started_at, .. }
    audit::AuditRecord { action, name, uid, detail, user, time }
    backup::BackupSpec { schedule, time_zone, s3, recipients, keep }
    backup::S3Bucket { endpoint, region, bucket, prefix, virtual_hosted_style, ca, credentials_secret_ref }
    backup::BackupRecord { key, taken_at, trigger, size, database_size, revision, machine }
    backup::BackupStatus { location, recipients_hash, due_at, verified }
    cluster::ControlPlaneSpec { count }
    cluster::WorkersSpec { max_unavailable }
    cluster::GitOpsSpec { repository, branch, path, provider, credentials_secret_ref }
    cluster::KubernetesSpec { version, credentials_secret_ref }
    cluster::TalosSpec { version, credentials_secret_ref, config_secret_ref }
    cluster::TalosClusterSpec { mode, control_plane, workers, schedulable, approval, gitops, kubernetes, talos,
        deletion_policy, drain, configuration, backup, rollout, upgrades }
    TalosCluster { metadata, spec, status }
    cluster::ConfigurationSpec { reboots, settle }
    cluster::RoleCounts { declared, approved, healthy }
    cluster::EtcdMemberStatus { id, name, peer_urls, machine, learner, started, healthy, unhealthy_since, message,
        database }
    cluster::EtcdDatabase { size, size_in_use, quota }
    cluster::EtcdAlarm { member_id, alarm }
    cluster::EtcdStatus { cluster_id, members, leader, voters, healthy, learners, alarms, message, observed_at }
    cluster::LockStatus { holder, operation, since, until }
    cluster::NotWiped { machine, hardware_uuid, address, since, seen_again_at }
    cluster::AbandonedRemoval { machine, uid, node, hardware_uuid, address, step, since, message }
    cluster::TakenBack { name, uid, labels, annotations, spec, identity, configuration, left_behind, installation }
    cluster::OverrideRecord { verb, kind, name, changed, user, time, settled, state, reverted_at, uid, digests,
        owner }
    cluster::RemovalRecord { machine, uid, requested_by, requested_at, finished_at, outcome, rules_version,
        operation }
    cluster::CanceledRollout { operation, uid, requested_by, canceled_at, done, remaining }
    cluster::RolloutHold { operation, cause, token }
    cluster::TeardownStatus { policy, since, may_finish, remaining, message }
    cluster::TalosClusterStatus { conditions, observed_generation, agent_version, control_planes, workers, etcd,
        talosconfig_expires_at, talosconfig_roles, health_checks, lock, not_wiped, abandoned, taken_back, overrides,
        audit, removals, teardown, restore_detection, backup, canceled_rollouts, rollout_hold, upgrade }
    common::Condition { type_, status, observed_generation, last_transition_time, reason, message }
    common::SecretReference { name }
    common::DrainOptions { empty_dir, unmanaged, grace_period_seconds, timeout, skip_selector }
    config_patch::TalosConfigPatchSpec { cluster_ref, target, priority, patch, patch_from, adopt, allow }
    TalosConfigPatch { metadata, spec, status }
    config_patch::PatchSource { secret_key_ref }
    config_patch::SecretKeyReference { name, key }
    config_patch::PatchedMachine { name, state, reason, message, removing, since }
    config_patch::TalosConfigPatchStatus { conditions, observed_generation, applied, staged, refused, machines }
    config_record::HeldChange { map, key, value, patch, reason, message, generation }
    config_record::LeftBehind { map, key, value, patch, masked, .. }
    health::HealthCheckStatus { observed_generation, checked_at, failures, .. }
    health::HealthCheckFailure { message, digest, needs_correction, .. }
    history::TalosHistorySpec { .. }
    TalosHistory { metadata, spec, status, .. }
    history::TalosHistoryStatus { changes, patches, .. }
    history::ChangeRecord { id, type_, kind, name, started_at, finished_at, from, to, machines, done, total, user,
        result, cause, actions, .. }
    history::ChangeCause { reason, machine, message, .. }
    installation::Installation { image, resolved_image, previous_image, state, message, rollback, operation_uid,
        boot_id, log_cursor, unmet_conditions, reported }
    kubernetes::KubernetesProgress { step, from, unapplied_manifests }
    kubernetes::UnappliedManifest { object, reason }
    machine::ClusterReference { name }
    machine::TalosMachineSpec { cluster_ref, role, approved, rejected, address, node_name, join, replace_member,
        drain }
    TalosMachine { metadata, spec, status }
    machine::MachineIdentity { hardware_uuid, node_id, etcd_member_id, etcd_cluster_id, etcd_member_name,
        etcd_peer_urls, superseded_member_id, node_uid, node_name, former_node_names, address, machine_type,
        cluster_uid, reset_by }
    machine::TrialStatus { boot_id, started_at, retries, waiting, disturbed }
    machine::Sender { namespace, pod, container_id }
    machine::Intent { step, operation, instance, deadline, deadline_seconds, node_id, boot_id, hardware_uuid,
        member_id, lease_uid, lease_transitions, wipe, reboot, services_stopped, sender }
    machine::RemovalStepStatus { name, started_at, finished_at }
    machine::RemovalStatus { step, steps, wiped, confirmed, leave_boot_id, left_member_id, leave_by_id, not_wiped,
        dead_at, blocked_since, hold, last_worker_waived_by, requested_by }
    machine::BudgetStatus { name, allowed, current, desired }
    machine::DrainPodStatus { namespace, name, since, reason, budget, message }
    machine::DrainStatus { total, evicted, remaining, started_at, last_pass_at, rules_version, pods }
    machine::MaintenanceStatus { fingerprint, hardware_uuid, disks }
    machine::TalosMachineStatus { conditions, observed_generation, identity, intent, maintenance, configuration,
        pending_boot_changes, held_changes, left_behind, boot_failure, found_at, unexpected_hardware_uuid,
        wiped_volumes, api_server_ready, api_server, handover, boot_wait, recovery, configuration_obstacle,
        overwritten_configuration, removal, drain, talos_version, platform, powers_off_after_reset,
        kubernetes_version, api_server_version, previous_talos_version, installer, rejoin_check, reset, installation,
        trial }
    machine::RejoinCheck { token, passed, message }
    machine::ConfigurationEntry { map, key, value, before, replaces, found, patch, state, boot_id, previous, version,
        adopted_by, successors, saved, legacy_merge, preexisting }
    machine::PreviousValue { value, patch, superseded }
    machine::BootChange { map, key, value }
    machine::BootFailure { changes, boot_id, cause, operation, reverted }
    machine::ResetRequest { operation, requested_by }
    obstacle::Obstacle { reason, message, since, objects, .. }
    operation::MachineReference { name }
    operation::NodeOperation { machine_ref, action, override_rules, override_reason, break_glass_reason, mode }
    operation::RebootOperation { target, mode }
    operation::UpgradeOperation { talos, kubernetes, image, target }
    operation::RollbackOperation { target }
    operation::ObjectLocation { endpoint, region, bucket, key, credentials_secret_ref }
    operation::SnapshotLocation { file, s3 }
    operation::EtcdSnapshotOperation { machine_ref, destination }
    operation::EtcdRestoreOperation { machine_ref, source, skip_hash_check }
    operation::TalosOperationSpec { cluster_ref, node, reboot, upgrade, rollback, etcd_snapshot, etcd_restore }
    TalosOperation { metadata, spec, status }
    operation::OperationMachine { name, phase, message, boot_id, started_at, finished_at, reason, reason_since,
        skipped, skipped_unrecovered, blocked_since, workloads, daemon_sets, recovered_at, retried, blocking_pod,
        missed_windows, paused_drain }
    operation::OperationAdmission { machine_uid, requested_by }
    operation::TalosOperationStatus { conditions, observed_generation, operation, phase, progress, message, hold,
        blocked_since, machines, backup, started_at, finished_at, notice, admission, kubernetes, obstacle,
        rules_version, changes, superseded }
    overrides::FieldDigest { path, before, after, .. }
    overrides::SyncOwner { kind, namespace, name, .. }
    recovery::Recovery { changed_at, boot_id, talos_target, kubernetes_target, entries, later_entries, shared,
        node_name, node_conditions, daemon_sets, health_checks, recovered_checks, losses, healthy_since, skipped,
        proven, workloads, reachable_pods, .. }
    recovery::PodEndpoint { namespace, name, node, address, .. }
    recovery::SharedChange { entries, machines, .. }
    recovery::BootWait { rules_version, .. }
    recovery::Loss { kind, name, message, since, absent_since, .. }
    recovery::WorkloadRecord { changed_at, watched_since, talos_target, kubernetes_target, entries, suspected_entries,
        expected, resources, losses, .. }
    recovery::ExpectedWorkload { namespace, kind, name, ready, revisions, .. }
    recovery::WorkloadLoss { name, message, since, starting, .. }
    restore::RestoreDetection { raft_index, recorded_at, boots, hold, held, discarded_members,
        discarded_cluster_machines }
    restore::RecordedBoot { machine, boot_id }
    restore::HeldWork { kind, name }
    rollout::RolloutSpec { paused, delay, allow_downtime, move_virtual_ip, windows, health_checks }
    rollout::MaintenanceWindow { schedule, duration, time_zone }
    rollout::HealthCheck { api_version, kind, namespace, name, selector, expression, allow_empty }
    rollout::EvictedWorkload { namespace, kind, name, ready }
    rollout::AwaitedDaemonSet { namespace, name, revision, containers }
    start::Start { uid, issued, operation, expires, restored, ignored_checks, settled, inputs, secrets, .. }
    start::Inputs { cluster, patches, machines, .. }
    target::SelectorRequirement { key, operator, values }
    target::MachineSelector { match_labels, match_expressions }
    target::MachineTarget { role, machines, selector }
    upgrade::UpgradesSpec { via, backup, installers }
    upgrade::Via { talos, kubernetes }
    upgrade::InstallerChoice { target, repository, extensions, overlay }
    upgrade::InstallerFacts { boot_id, schematic, factory, secure_boot, signed_image, extensions, overlay,
        legacy_endangered_kernel_args, configured_image, installed_image, endangered_kernel_args,
        ignores_schematic_kernel_args, outdated_etcd_args, staged_configuration, etcd_storage_version }
    upgrade::UpgradeStatus { talos_version, kubernetes_version, due, rules_version, operation, hold, reverted,
        history }
    upgrade::UpgradeHold { reason, message, targets, machines, token, planned, continues }
    upgrade::UpgradeRecord { operation, uid, component, to, requested_by, requested_at, finished_at, outcome }
    volume::WipedVolume { name, cause, .. }
}

match_all! {
    audit::AuditAction { Paused Resumed Skipped StorageWaitSkipped OwnerAdded Canceled BackupDestinationSet
        BackupSettingsChanged BackupsDisabled UpgradeBackupSkipped VersionSet }
    backup::BackupTrigger { Scheduled Manual Upgrade }
    cluster::Schedulable { True False Auto }
    cluster::Mode { Manage Observe }
    cluster::Approval { Relaxed Strict }
    cluster::GitProvider { Github Gitlab Gitea Forgejo }
    cluster::DeletionPolicy { Orphan Reset }
    cluster::Reboots { Manual Automatic }
    cluster::AlarmKind { NoSpace Corrupt Unknown }
    cluster::RemovalOutcome { Wiped NotSeenAgain NotWiped TakenBack }
    common::ConditionStatus { True False Unknown }
    common::EmptyDirPolicy { Evict Refuse }
    common::UnmanagedPolicy { Refuse Evict }
    conditions::RolloutReason { RolloutPaused WindowClosed HealthCheckFailed HealthCheckForbidden StorageRecovering
        StorageUnknown StorageFaulted WorkloadsNotReady Delay MaxUnavailable BackingUp BackupUnavailable
        DaemonSetNotReady NotRecovered }
    conditions::UpgradeReason { VersionsMatch Upgrading UpgradeWaiting UpgradeStalled UpgradeCanceled MachineSkipped
        RolledBack ExplicitUpgrade Restored MachineUnknown UnknownVersion UnsupportedPair MinorSkipped Downgrade
        EtcdDowngrade NotUpgradable InstallerUnknown InstallerMismatch KernelArgsEndangered ConfigurationStaged
        BackupRequired EtcdIncompatible ExtensionMissing ObserveMode }
    conditions::BackupReason { Verified PruneFailed NoBackup BackingUp BackupNotConfigured BackupCredentialsInvalid
        BucketUnavailable UploadFailed SnapshotFailed DatabaseDamaged SpoolUnavailable ReadBackFailed BackupTimedOut }
    conditions::RestoredReason { RaftIndexDecreased AllControlPlanesRebooted ControlPlanesUnreachable Acknowledged }
    conditions::ObservingReason { ObserveMode FinishingWork }
    conditions::SchedulableReason { AcceptsPods Cordoned Tainted UnderPressure }
    conditions::RemovalStep { Lock Check Drain LeaveEtcd Reset Confirm Finish }
    conditions::BlockedReason { ClusterLockHeld ClusterTransitioning LastControlPlane QuorumWouldBreak
        BelowDeclaredCount EtcdUnhealthy EtcdUnreachable QuorumLost MultipleEtcdClusters LearnerPresent OtherMayLeave
        UnknownMember LastWorker LocalData DrainFailed Yielded LeaveFailed ResetFailed OutcomeUnknown IdentityMismatch
        Reinstalled DuplicateMachine NoHardwareUUID RoleMismatch NodeUnknown CredentialsInvalid NodeUnreachable
        ReadsTooSlow NoPartitions Rejoining Rejoined AwaitingWipe SkipResetNeeded Held ClusterMissing ClusterReplaced
        Restored CannotRejoin ObserveMode }
    conditions::RecordedReason { NotActedOn }
    conditions::NotJoinedReason { NeverVoter MemberGone NameTaken NotSeen }
    conditions::JoiningReason { Sending Starting CatchingUp ClusterLockHeld FingerprintChanged IdentityMismatch
        NoConfiguration NameTaken EtcdUnhealthy Refused TakesLong OutcomeUnknown Restored ObserveMode }
    conditions::ConfigurationReason { Applied RebootPending Conflict Waiting Sending Refused NeedsUpgrade NeedsFile
        NotWell Reverted ObserveMode }
    conditions::MachineReadyReason { Healthy NotApproved Rejected NodeUnreachable NodeNotReady StaleEtcdData
        Maintenance IdentityMismatch DuplicateMachine NoHardwareUUID RoleMismatch DuplicateAddress CredentialsInvalid
        EtcdUnhealthy ClusterMissing ClusterReplaced }
    conditions::NodeReadyReason { KubeletReady KubeletNotReady }
    conditions::ControlPlaneReason { StaticPodsReady StaticPodNotReady StaticPodsUnknown }
    conditions::TransitioningReason { EvenControlPlaneCount EvenVoterCount LearnerPresent StableControlPlaneCount }
    conditions::PatchReason { Applied Pending RebootPending Conflict Refused Unusable NotActedOn }
    conditions::LegacyRulesReason { TalosRules UnchangedSinceUpgrade }
    conditions::ClusterReason { AllHealthy UnknownMember AbandonedRemoval DuplicateCluster EtcdUnhealthy
        EtcdUnreachable QuorumLost MultipleEtcdClusters CredentialsInvalid OwnCluster KubernetesUnreachable Held
        TearingDown NoMachines NotWipedSeenAgain ObserveMode }
    conditions::IntentStep { LeaveEtcd RemoveMember Reset Join Configure RevertTrial Reboot Shutdown PinImages Install
        UpgradeKubernetes ReplaceMember MoveVirtualIP RestoreVirtualIP Unknown }
    config_patch::PatchState { Pending Applied Staged Refused }
    config_record::HeldReason { Guarded NeedsUpgrade NeedsFile KeyUnavailable Unsupported }
    history::ChangeType { TalosUpgrade KubernetesUpgrade Rollback Reboot Shutdown Reset Backup Patch PatchDeletion
        Join Removal Restore Override Unknown; _ }
    history::ChangeResult { Complete Failed Canceled Superseded Reverted Abandoned Wiped NotSeenAgain NotWiped
        Unknown; _ }
    installation::InstallationState { Installing Installed Unconfirmed Failed Booted FellBack }
    installation::InstallReason { PullingInstaller InstallerUnavailable Installing InstallFailed InstallUnconfirmed
        UpgradePending FallbackBoot NoPreviousImage }
    kubernetes::KubernetesStep { Preflight ApiServer Controllers Kubelet Manifests }
    kubernetes::UnappliedReason { ArgoCd Flux Helm OtherInventory UserManifest Deleted Obsolete }
    kubernetes::KubernetesReason { PreflightFailed RemovedFeatureInUse PullingImages ImageUnavailable
        ConfigurationInProgress UpgradingComponent ComponentNotReady DowntimeNotAllowed ApplyingManifests
        ManifestFailed }
    machine::MachineRole { ControlPlane Worker }
    machine::EntryState { Sending Tried Failed Applied Staged Conflict TakenBack }
    operation::NodeAction { Reboot Shutdown Reset }
    operation::RebootMode { Default PowerCycle }
    operation::OperationPhase { Pending Running Paused Complete Failed }
    overrides::OverrideState { Pending Kept Reverted Superseded Unknown; _ }
    overrides::Urgent { Update Deletion; _ }
    reason::Class { Progressing Waiting NeedsAction(_) }
    reason::Remedy { RepairMachine RepairPeer RepairCluster CheckAgent UnblockDrain AllowDowntime FixGate Resume
        StopSender BootImage CorrectUpgrade CorrectPatch FixBackup DecideRemoval }
    reason::Reason { Healthy AllHealthy Applied VersionsMatch Verified Acknowledged AcceptsPods Cordoned Tainted
        KubeletReady StaticPodsReady StableControlPlaneCount TalosRules UnchangedSinceUpgrade Complete Skipped
        UnderPressure Upgrading TearingDown Teardown Sent ComingBack APIDowntime Pending Running Lock Check LeaveEtcd
        Reset Confirm Finish Sending Starting CatchingUp Staging Installing UpgradingComponent BackingUp Drain
        AwaitingDaemonSets PullingInstaller PullingImages ApplyingManifests RolloutPaused WindowClosed Delay
        RebootPending Rejected RolloutHeld RolloutCanceled PoweredOff NotWiped ObserveMode ClusterLockHeld Yielded
        Queued Waiting UpgradeWaiting OtherMayLeave WorkloadsNotReady ConfigurationInProgress NotRecovered
        LearnerPresent Rejoining OutcomeUnknown FinishingWork StorageRecovering NodeUnreachable NodeNotReady
        KubeletNotReady IdentityMismatch DuplicateMachine DuplicateAddress RoleMismatch NodeUnknown NoHardwareUUID
        Maintenance NotApproved AwaitingPowerOn StaticPodNotReady StaticPodsUnknown ComponentNotReady NeverVoter
        MemberGone NameTaken NotSeen FingerprintChanged NoConfiguration TakesLong MachineUnknown StaleEtcdData
        ClusterTransitioning EvenControlPlaneCount EvenVoterCount ControlPlaneMissing LastControlPlane
        QuorumWouldBreak BelowDeclaredCount EtcdUnhealthy EtcdUnreachable QuorumLost UnknownMember CredentialsInvalid
        ReadsTooSlow MultipleEtcdClusters AgentNotReporting Deleting DuplicateCluster OwnCluster KubernetesUnreachable
        NoMachines ClusterMissing ClusterReplaced NoProgress DrainFailed DowntimeNotAllowed LastWorker
        HealthCheckFailed HealthCheckForbidden StorageUnknown MaxUnavailable BackupUnavailable DaemonSetNotReady
        StorageFaulted Held Failed Paused Restored RaftIndexDecreased AllControlPlanesRebooted
        ControlPlanesUnreachable UpgradeStalled UpgradeCanceled MachineSkipped RolledBack ExplicitUpgrade
        InstallFailed InstallUnconfirmed FallbackBoot ManifestFailed UpgradePending UnknownVersion UnsupportedPair
        MinorSkipped Downgrade EtcdDowngrade NotUpgradable InstallerUnknown InstallerMismatch KernelArgsEndangered
        ConfigurationStaged BackupRequired EtcdIncompatible InstallerUnavailable NoPreviousImage PreflightFailed
        RemovedFeatureInUse ImageUnavailable ExtensionMissing Conflict Refused NeedsUpgrade NeedsFile NotWell Reverted
        Unusable NotActedOn OverrideReverted PruneFailed NoBackup BackupNotConfigured BackupCredentialsInvalid
        BucketUnavailable UploadFailed SnapshotFailed DatabaseDamaged SpoolUnavailable ReadBackFailed BackupTimedOut
        LocalData LeaveFailed ResetFailed Reinstalled NoPartitions Rejoined AwaitingWipe SkipResetNeeded CannotRejoin
        AbandonedRemoval Abandoned NotWipedSeenAgain SeenAgain ForeignFinalizer; _ }
    recovery::LossKind { NodeName NodeCondition DaemonSet HealthCheck; _ }
    restore::HeldWorkKind { Removal Operation Join Configuration Upgrade }
    target::SelectorOperator { In NotIn Exists DoesNotExist }
    upgrade::BackupPolicy { Required Skip }
    upgrade::Component { Talos Kubernetes }
    upgrade::UpgradeOutcome { Complete Failed Canceled Superseded }
    upgrade::UpgradeRequest { Talos(_) Image(_) Kubernetes(_) Rollback }
    volume::WipeCause { Directory LockedToState; _ }
}

methods! {
    api_server::Handover { new }
    TalosMachine { api_server holds_virtual_ip has_unresponsive_api_server handover installation pending_installation
        join_secret_keys failed_trial awaits_trial reset is_being_deleted has_finalizer kept_by_others waits_for_boot
        pending_boot_changes boot_failure conflict rejoin_check is_control_plane annotation consents identity
        drain_under_way is_drained has_finished is_past_leave is_past_return intent unready_control_plane found_at
        is_displaced_by is ready_reason maintenance removal talos_version held_changes condition
        configuration_obstacle recovery workload_record workload_losses unaccepted_recovery damage blocking_loss
        is_damaged_by_installation drain_has_rules installer_facts wiped_volumes }
    audit::AuditAction { phrase }
    audit::AuditRecord { summary }
    backup::BackupStatus { is_overdue }
    TalosCluster { backup_status last_backup backup_location backup_prefix is_being_deleted is_observed observing
        condition is_at_rest is_torn_down has_finalizer annotation consents drain_options health_check_status
        failed_health_checks restore_detection restore_hold discarded_members has_multiple_etcd_clusters
        untrusted_etcd rollout max_unavailable is_local kubeconfig_secret target_version via installers
        installer_entry installer_for requires_upgrade_backup manages_versions target_id upgrade_status upgrade_hold
        up_to_date upgrade_is_due }
    cluster::DeletionPolicy { as_str }
    cluster::RemovalOutcome { as_str }
    common::ConditionStatus { as_str }
    common::DrainOptions { overridden_by }
    conditions::IntentStep { leaves_etcd is_removal }
    TalosConfigPatch { is_being_deleted }
    rollout::HealthCheck { digest group_version }
    history::ChangeRecord { new }
    history::ChangeType { as_str }
    history::ChangeResult { as_str }
    installation::Installation { is_pending rollback_image }
    TalosOperation { is_rollout installs_talos kubernetes_target kubernetes_step obstacle current_obstacle phase
        current is_automatic requested_by skips entries entry annotation is_being_deleted has_rules upgrade_request
        planned_for is_superseded }
    kubernetes::KubernetesReason { blocks }
    machine::MachineRole { as_str }
    machine::Intent { call }
    machine::ConfigurationEntry { is_open is_document is_on_its_way is_of }
    machine::TalosMachineStatus { waiver set_talos_version }
    obstacle::Obstacle { after }
    operation::NodeAction { as_str }
    operation::NodeOperation { new is_override }
    operation::SnapshotLocation { is_empty }
    operation::OperationAdmission { by }
    operation::TalosOperationSpec { operation is_privileged }
    operation::OperationPhase { as_str is_over }
    overrides::OverrideState { is_unknown as_str }
    overrides::FieldDigest { new }
    overrides::SyncOwner { new }
    overrides::Urgent { marker marks }
    reason::Reason { class bound is_queued remedy }
    recovery::Loss { blocks_others }
    recovery::Recovery { new token loss lose shared_with share damaged_since }
    recovery::WorkloadLoss { new }
    cluster::TalosClusterStatus { holds_for_restore }
    rollout::RolloutSpec { delay }
    start::Start { new stored of patch }
    target::MachineSelector { matches }
    target::MachineTarget { includes }
    upgrade::InstallerFacts { needs_signed_image lists_extensions }
    upgrade::Component { key ALL }
    upgrade::UpgradeRequest { component to }
    conditions::UpgradeReason { needs_action }
    volume::WipeCause { describe }
    volume::WipedVolume { new }
}

const _: fn(&TalosCluster) -> start::Inputs = |cluster| start::Inputs::new(cluster, [], []);

items! {
    backup { LISTED SPOOL_VOLUME }
    common { MESSAGE NOTE one_line set_condition find_condition }
    conditions { READY JOINED JOINING CONFIG_APPLIED NODE_READY CONTROL_PLANE_READY REMOVAL TRANSITIONING HEALTHY
        PROGRESSING COMPLETE FAILED NOT_ACTED_ON RESTORED UP_TO_DATE LEGACY_RULES OBSERVING SCHEDULABLE BACKED_UP
        StandstillReason }
    config_patch { PATCH_LIMIT }
    config_record { RECORD_VERSION }
    crd { all }
    machine { ADDRESS_PATTERN }
    names { GROUP VERSION OVERRIDE_VERB AUTOMATIC_USER FIELD_MANAGER OVERRIDE_FIELD_MANAGER MACHINE_FINALIZER
        CLUSTER_FINALIZER OPERATION_FINALIZER FINALIZER_PREFIX ALLOW_DELETE CANCEL_REMOVAL CONTINUE_REMOVAL RESUME
        RESUME_ROLLOUT APPLY_NOW START ALLOW_UNTESTED RESUME_UPGRADE PAUSE SKIP SKIP_STORAGE_WAIT IGNORE_STORAGE
        WAIT_FOR_STORAGE AUTOMATIC ONLY_PENDING SKIP_RESET ACCEPT_DATA_LOSS ACCEPT_REJOIN JOIN_AGAIN CHECK_REJOIN
        ACCEPT_HARDWARE ETCD_MEMBER_ID ALLOW_LAST_WORKER ADOPT_CLUSTER OVERWRITE_CONFIGURATION ACCEPT_LOSS MAY_BE_OFF
        ACCEPT_CLOSED_PORT FORGET CONSENT_ANNOTATIONS OVERRIDE_ANNOTATIONS CREDENTIALS CREDENTIALS_HOST
        AGGREGATE_TO_HEALTH_CHECKS GUARD_LABEL CORDONED_BY OWNED_LABELS CLUSTERS_NAMESPACE AGENT_NAMESPACE
        AGENT_SERVICE_ACCOUNT AGENT_APP lease_name format_etcd_id parse_etcd_id OVERRIDE_RECEIPT }
    obstacle { storage_waiver }
    overrides { REVERT_NEEDS_ACTION_FOR digest }
    reason { needs_action is_obstacle }
    rollout { natural_order }
    rules_version { MANUAL_RESUME AUTOMATIC_RESUME CORRECTIONS UNDO PATCH_RELEASES CURRENT }
    upgrade { VERSION_PATTERN }
}

#[test]
fn names_keep_their_values() {
    macro_rules! values {
        ($module:ident: $($name:ident $value:literal)+) => { $(assert_eq!($module::$name, $value);)+ };
    }
    values! {
        conditions:
        READY "Ready"
        JOINED "Joined"
        JOINING "Joining"
        CONFIG_APPLIED "ConfigApplied"
        NODE_READY "NodeReady"
        CONTROL_PLANE_READY "ControlPlaneReady"
        REMOVAL "Removal"
        TRANSITIONING "Transitioning"
        HEALTHY "Healthy"
        PROGRESSING "Progressing"
        COMPLETE "Complete"
        FAILED "Failed"
        NOT_ACTED_ON "NotActedOn"
        RESTORED "Restored"
        UP_TO_DATE "UpToDate"
        LEGACY_RULES "LegacyRules"
        OBSERVING "Observing"
        SCHEDULABLE "Schedulable"
        BACKED_UP "BackedUp"
    }
    values! {
        names:
        GROUP "ichor.maesh.dev"
        VERSION "v1alpha1"
        OVERRIDE_VERB "override"
        AUTOMATIC_USER "system:ichor:automatic"
        FIELD_MANAGER "ichor"
        OVERRIDE_FIELD_MANAGER "ichor-override"
        MACHINE_FINALIZER "ichor.maesh.dev/machine-removal"
        CLUSTER_FINALIZER "ichor.maesh.dev/cluster-teardown"
        OPERATION_FINALIZER "ichor.maesh.dev/operation"
        FINALIZER_PREFIX "ichor.maesh.dev/"
        ALLOW_DELETE "ichor.maesh.dev/allow-delete"
        CANCEL_REMOVAL "ichor.maesh.dev/cancel-removal"
        CONTINUE_REMOVAL "ichor.maesh.dev/continue-removal"
        RESUME "ichor.maesh.dev/resume"
        RESUME_ROLLOUT "ichor.maesh.dev/resume-rollout"
        APPLY_NOW "ichor.maesh.dev/apply-now"
        START "ichor.maesh.dev/start"
        ALLOW_UNTESTED "ichor.maesh.dev/allow-untested"
        RESUME_UPGRADE "ichor.maesh.dev/resume-upgrade"
        PAUSE "ichor.maesh.dev/pause"
        SKIP "ichor.maesh.dev/skip"
        SKIP_STORAGE_WAIT "ichor.maesh.dev/skip-storage-wait"
        IGNORE_STORAGE "ichor.maesh.dev/ignore-storage"
        WAIT_FOR_STORAGE "ichor.maesh.dev/wait-for-storage"
        AUTOMATIC "ichor.maesh.dev/automatic"
        ONLY_PENDING "ichor.maesh.dev/only-pending"
        SKIP_RESET "ichor.maesh.dev/skip-reset"
        ACCEPT_DATA_LOSS "ichor.maesh.dev/accept-data-loss"
        ACCEPT_REJOIN "ichor.maesh.dev/accept-rejoin"
        JOIN_AGAIN "ichor.maesh.dev/join-again"
        CHECK_REJOIN "ichor.maesh.dev/check-rejoin"
        ACCEPT_HARDWARE "ichor.maesh.dev/accept-hardware"
        ETCD_MEMBER_ID "ichor.maesh.dev/etcd-member-id"
        ALLOW_LAST_WORKER "ichor.maesh.dev/allow-last-worker"
        ADOPT_CLUSTER "ichor.maesh.dev/adopt-cluster"
        OVERWRITE_CONFIGURATION "ichor.maesh.dev/overwrite-configuration"
        ACCEPT_LOSS "ichor.maesh.dev/accept-loss"
        MAY_BE_OFF "ichor.maesh.dev/may-be-off"
        ACCEPT_CLOSED_PORT "ichor.maesh.dev/accept-closed-port"
        FORGET "ichor.maesh.dev/forget"
        CREDENTIALS "ichor.maesh.dev/credentials"
        CREDENTIALS_HOST "ichor.maesh.dev/host"
        AGGREGATE_TO_HEALTH_CHECKS "ichor.maesh.dev/aggregate-to-health-checks"
        GUARD_LABEL "ichor.maesh.dev/guard"
        CORDONED_BY "ichor.maesh.dev/cordoned-by"
        OWNED_LABELS "ichor.maesh.dev/owned-labels"
        CLUSTERS_NAMESPACE "ichor-clusters"
        AGENT_NAMESPACE "ichor-system"
        AGENT_SERVICE_ACCOUNT "ichor-agent"
        AGENT_APP "ichor-agent"
        OVERRIDE_RECEIPT "the Ichor agent received this override"
    }
    values! {
        rules_version:
        MANUAL_RESUME 0
        AUTOMATIC_RESUME 1
        CORRECTIONS 2
        UNDO 3
        PATCH_RELEASES 4
    }
}

fn stored(file: &str, kind: &str) -> serde_json::Value {
    let file: serde_json::Value = serde_json::from_str(file).unwrap();
    let mut objects = file["cluster"]["objects"].as_array().unwrap().iter();
    objects.find(|o| o["kind"] == kind).unwrap().clone()
}

#[test]
fn a_history_reads_back_whole() {
    let stored = stored(
        include_str!("clusters/earlier_changes.json"),
        "TalosHistory",
    );
    let history: TalosHistory = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(serde_json::json!(history.status.unwrap()), stored["status"]);
}

#[test]
fn a_start_marker_applies_until_it_expires() {
    let stored = stored(include_str!("clusters/started_patch.json"), "TalosCluster");
    let cluster: TalosCluster = serde_json::from_value(stored).unwrap();
    let marker = start::Start::stored(&cluster.metadata).unwrap();
    let at = |time| start::Start::of(&cluster.metadata, &cluster, time);
    assert_eq!(at(marker.expires.0), None);
    assert_eq!(at(marker.issued.0), Some(marker));
}
