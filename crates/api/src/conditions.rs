//! Condition types and their reasons. Scripts and alerts match these names, so they never change.
//!
//! `make generate` copies each reason's comment to `docs/reference/conditions.md`, to which the links are relative.

macro_rules! words {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident),+ $(,)? }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
        pub enum $name { $($(#[$doc])* $variant),+ }

        impl $name {
            /// All values.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// The serialized value.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => stringify!($variant)),+ }
            }

            /// Parses a serialized value.
            pub fn parse(word: &str) -> Option<Self> {
                match word { $(stringify!($variant) => Some(Self::$variant),)+ _ => None }
            }
        }
    };
}

/// Like `words!`, for reasons. Each needs a class in [`crate::reason`].
macro_rules! reasons {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident),+ $(,)? }) => {
        $crate::conditions::words! { $(#[$meta])* $name { $($(#[$doc])* $variant),+ } }

        impl $name {
            /// `reason`, if it is one of these.
            pub fn of(reason: $crate::reason::Reason) -> Option<Self> {
                Self::parse(reason.as_str())
            }
        }

        impl PartialEq<$name> for $crate::reason::Reason {
            fn eq(&self, other: &$name) -> bool {
                *self == Self::from(*other)
            }
        }

        impl From<$name> for $crate::reason::Reason {
            fn from(reason: $name) -> Self {
                match reason { $($name::$variant => Self::$variant),+ }
            }
        }
    };
}
pub(crate) use {reasons, words};

/// `Ready`, on clusters, machines and patches.
pub const READY: &str = "Ready";
/// `Joined` on a TalosMachine: its etcd member (or its Node) is part of the cluster.
pub const JOINED: &str = "Joined";
/// `Joining` on a TalosMachine: True while the join is in progress, False while it is blocked.
pub const JOINING: &str = "Joining";
/// `ConfigApplied` on a TalosMachine: the machine runs with all of its TalosConfigPatches.
pub const CONFIG_APPLIED: &str = "ConfigApplied";
/// Whether the reason `Refused` or `Conflict` of [`CONFIG_APPLIED`] stops all patches of a TalosMachine.
pub const CONFIG_BLOCKED: &str = "ConfigBlocked";
/// `NodeReady` on a TalosMachine: its Node is Ready, whether or not its Talos API is reachable.
pub const NODE_READY: &str = "NodeReady";
/// `ControlPlaneReady` on a reachable control plane: its API server, controller manager and scheduler are ready.
pub const CONTROL_PLANE_READY: &str = "ControlPlaneReady";
/// `Removal` on a TalosMachine: True while the removal is in progress, False while it is blocked.
pub const REMOVAL: &str = "Removal";
/// `Transitioning` on a TalosCluster: disruptive operations wait.
pub const TRANSITIONING: &str = "Transitioning";
/// `Healthy` on a TalosCluster: False if the cluster needs attention.
pub const HEALTHY: &str = "Healthy";
/// `Progressing` on a TalosOperation: True while the operation runs.
pub const PROGRESSING: &str = "Progressing";
/// `Failed` on a TalosOperation that ended without success.
pub const FAILED: &str = "Failed";
/// `Restored` on a TalosCluster: True while work is held because etcd was, or may have been, restored.
pub const RESTORED: &str = "Restored";
/// `UpToDate` on a TalosCluster that requests a version or an installer: every machine runs it.
pub const UP_TO_DATE: &str = "UpToDate";
/// `LegacyRules` on a TalosConfigPatch: always False. The condition tells the migration that the patch needs no conversion.
pub const LEGACY_RULES: &str = "LegacyRules";
/// `Observing` on a TalosCluster in `Observe` mode: True once no work is in progress.
pub const OBSERVING: &str = "Observing";
/// `Schedulable` on a TalosMachine: its Node accepts pods that have no tolerations.
pub const SCHEDULABLE: &str = "Schedulable";
/// `ImageChanged` on a TalosMachine: something other than Ichor has changed its Talos image.
pub const IMAGE_CHANGED: &str = "ImageChanged";
/// `ExtensionsLost` on a TalosMachine: such a change has dropped system extensions or the overlay.
pub const EXTENSIONS_LOST: &str = "ExtensionsLost";
/// `TrialUnhealthy` on a TalosMachine: a check fails during a configuration trial, or has failed that trial.
pub const TRIAL_UNHEALTHY: &str = "TrialUnhealthy";

reasons! {
    /// Reasons of `TrialUnhealthy`.
    TrialReason {
        /// Talos, etcd, the Node or a Kubernetes component is unhealthy. That is expected while a component restarts.
        ComponentUnhealthy,
        /// The machine is unreachable, or a check could not run.
        HealthUnknown,
        /// None of the machine's name servers responds.
        NameServersFailed,
        /// None of the machine's time servers responds.
        TimeServersFailed,
        /// The pods on the Node have lost their connection to other Nodes.
        PodNetworkFailed,
        /// No DNS server responds at the new `clusterDNS`.
        ClusterDNSFailed,
        /// A new volume is not ready.
        VolumeFailed,
    }
}

reasons! {
    /// Reasons of `ImageChanged` and `ExtensionsLost`.
    ImageReason {
        /// The machine booted another Talos version, and perhaps another schematic.
        VersionChanged,
        /// The machine booted another schematic of the same version.
        SchematicChanged,
    }
}

reasons! {
    /// Reasons of `Progressing` while a rollout waits to start its next machine.
    RolloutReason {
        /// A user paused the operation, or `spec.rollout.paused` is set.
        RolloutPaused,
        /// No [maintenance window](taloscluster.md#maintenance-windows) is open. The message gives the next opening.
        WindowClosed,
        /// A [health check](taloscluster.md#health-checks) is false, selects no object without `allowEmpty`, or cannot
        /// be evaluated.
        HealthCheckFailed,
        /// The agent cannot list the objects of a health check. Run `kubectl ichor doctor`.
        HealthCheckForbidden,
        /// [Replicated storage](../storage.md) is degraded or rebuilding.
        StorageRecovering,
        /// The state of replicated storage is missing, stale or unreadable.
        StorageUnknown,
        /// A volume or a DiskPool has a fault that does not heal by waiting.
        StorageFaulted,
        /// Pods are not Ready after a drain or a change. After five minutes, the work continues or becomes
        /// `NotRecovered`.
        WorkloadsNotReady,
        /// `spec.rollout.delay` has not passed.
        Delay,
        /// Another worker would exceed `spec.workers.maxUnavailable`. Fix or skip the unavailable workers.
        MaxUnavailable,
        /// An upgrade waits for its etcd backup.
        BackingUp,
        /// The upgrade's backup is not configured, or failed and is retried every five minutes.
        BackupUnavailable,
        /// A [DaemonSet's pod](taloscluster.md#daemonsets) is not Ready an hour after the reboot. The rollout is
        /// paused.
        DaemonSetNotReady,
        /// Another machine has a [loss](taloscluster.md#damage-and-recovery) from its last change, such as disk pressure or a new
        /// Node name, or a [lost workload](taloscluster.md#lost-workloads), which has its own times for needing action.
        NotRecovered,
    }
}

reasons! {
    /// Reasons of `UpToDate`. Those that block an upgrade are also reasons of `Progressing`.
    UpgradeReason {
        /// Every machine runs what the spec requests. The only reason with the status `True`.
        VersionsMatch,
        /// A step is running or about to start.
        Upgrading,
        /// The step waits for a window, a requested pause or another operation.
        UpgradeWaiting,
        /// The [operation](#talosoperation) in `status.upgrade.operation` has failed, has paused after a failure,
        /// or [needs action](#which-reasons-need-action).
        UpgradeStalled,
        /// Automatic upgrades are [held](taloscluster.md#holds), because an unfinished one was deleted.
        UpgradeCanceled,
        /// Automatic upgrades are [held](taloscluster.md#holds), because a skipped machine is behind the others.
        MachineSkipped,
        /// Automatic upgrades are [held](taloscluster.md#holds), because of a rollback or a fallback boot.
        RolledBack,
        /// Automatic upgrades are [held](taloscluster.md#holds), because a user requested another image or version.
        ExplicitUpgrade,
        /// etcd was, or may have been, restored. The upgrade needs to be confirmed again. See
        /// [Restored](#restored).
        Restored,
        /// A machine has not reported what it runs. The status is `Unknown`. Fix or remove the machine.
        MachineUnknown,
        /// The version is incomplete, or has another major number than 1. Correct the version.
        UnknownVersion,
        /// Talos, or the kubelet of a [Node that is left out](taloscluster.md#order-and-concurrency), would
        /// not support the Kubernetes version. Raise the other version too.
        UnsupportedPair,
        /// The path skips a minor version. Add it to `spec.upgrades.via`.
        MinorSkipped,
        /// A machine is ahead of the target. Run the [`undo`](../rollouts.md#undo-a-change) command that `why` prints, or raise the
        /// target.
        Downgrade,
        /// The older Talos cannot read etcd's data. Run `talosctl etcd downgrade` first.
        EtcdDowngrade,
        /// Talos runs in a container, or is older than 1.13. Replace the container, or use `talosctl upgrade`.
        NotUpgradable,
        /// The machine has a custom image. Name it in `spec.upgrades.installers`.
        InstallerUnknown,
        /// The installer is for another platform or Secure Boot setting, or may change the machine's
        /// [overlay](taloscluster.md#installer-images). Correct the entry as the message describes.
        InstallerMismatch,
        /// The installer would drop kernel arguments of a machine that boots with GRUB. Move them into a schematic,
        /// and set `machine.install.grubUseUKICmdline`.
        KernelArgsEndangered,
        /// A configuration is staged for the next boot. Reboot the machine.
        ConfigurationStaged,
        /// A new minor version needs a backup. Set `spec.backup`, or `spec.upgrades.backup: Skip`.
        BackupRequired,
        /// etcd 3.7 would not start: a control plane runs Talos 1.13.0, or `cluster.etcd.extraArgs` has
        /// `cipher-suites` or an `experimental-*` flag. Add v1.13.9 or later to `spec.upgrades.via.talos`, or
        /// remove the flags in the message.
        EtcdIncompatible,
        /// A machine booted the installer without an [extension that its entry lists](taloscluster.md#installer-images).
        /// Correct the list or the schematic.
        ExtensionMissing,
        /// `spec.mode` is `Observe`, so no upgrade starts.
        ObserveMode,
        /// An earlier release of Ichor left the work waiting. Review the work, and run `kubectl ichor resume tcl/NAME`.
        IchorUpgraded,
    }
}

/// `BackedUp` on a TalosCluster with `spec.backup`: True if the last backup attempt succeeded.
pub const BACKED_UP: &str = "BackedUp";

reasons! {
    /// Reasons of `BackedUp` and of an `etcdSnapshot` operation.
    BackupReason {
        /// The last backup was verified.
        Verified,
        /// The last backup was verified, but older ones could not be deleted.
        PruneFailed,
        /// The bucket has no verified backup of this cluster yet.
        NoBackup,
        /// The operation is taking its backup.
        BackingUp,
        /// `spec.backup` is missing or invalid.
        BackupNotConfigured,
        /// The Secret for the bucket or for Talos cannot be used.
        BackupCredentialsInvalid,
        /// The bucket is unreachable or cannot be listed.
        BucketUnavailable,
        /// The bucket can be listed, but storing or requesting the backup failed.
        UploadFailed,
        /// No up-to-date etcd voter supplied a complete snapshot.
        SnapshotFailed,
        /// The snapshot arrived intact, but the database in it is damaged.
        DatabaseDamaged,
        /// The agent's temporary directory is full or not writable.
        SpoolUnavailable,
        /// The uploaded object could not be read back, or differs from the snapshot.
        ReadBackFailed,
        /// The attempt took more than two hours.
        BackupTimedOut,
    }
}

reasons! {
    /// Reasons of `Restored`.
    RestoredReason {
        /// etcd's raft index is lower than the recorded one, so etcd was restored. The status is `True`.
        RaftIndexDecreased,
        /// Every control plane rebooted while work was pending, as after a restore or a [long power
        /// failure](../disaster-recovery.md#how-ichor-detects-a-restore). The status is `True`.
        AllControlPlanesRebooted,
        /// The agent cannot rule out a restore. It checks again when the control planes respond. The status is
        /// `Unknown`.
        ControlPlanesUnreachable,
        /// An administrator released the held work. The status is `False`.
        Acknowledged,
    }
}

reasons! {
    /// Reasons of `Observing`.
    ObservingReason {
        /// Ichor changes no machine. The status is `True`.
        ObserveMode,
        /// The work in the message has not [reached a safe state](taloscluster.md#mode) yet. The status
        /// is `False`.
        FinishingWork,
    }
}

reasons! {
    /// Reasons of `Schedulable`.
    SchedulableReason {
        /// The Node is neither cordoned nor tainted.
        AcceptsPods,
        /// The Node is cordoned.
        Cordoned,
        /// The Node has a `NoSchedule` or `NoExecute` taint.
        Tainted,
        /// The Node has a pressure condition, or its network is unavailable.
        UnderPressure,
    }
}

reasons! {
    /// The steps of a removal, in their order; also the reasons of `Removal=True`.
    RemovalStep {
        /// Acquiring the cluster lock.
        Lock,
        /// Checking the safety rules under the lock.
        Check,
        /// Draining the Node.
        Drain,
        /// Leaving etcd.
        LeaveEtcd,
        /// Wiping the machine.
        Reset,
        /// Waiting for the machine to appear in maintenance mode.
        Confirm,
        /// Deleting the Node, clearing the finalizer, releasing the lock.
        Finish,
    }
}

reasons! {
    /// Reasons of `Removal=False`: why a removal is blocked.
    #[derive(serde::Serialize)]
    BlockedReason {
        /// Another operation has the lock or is ahead in the queue, or the Lease is inaccessible. Wait; a crashed
        /// agent's lock is handed over when its pod restarts, or expires after five minutes. For an API error,
        /// check the agent's permissions on Leases.
        ClusterLockHeld,
        /// Disruptive work waits while the number of control planes or voters is even, or a member is joining.
        /// Finish adding or removing the control plane.
        ClusterTransitioning,
        /// No control plane would remain. Add control planes. To retire the cluster, delete the TalosCluster.
        LastControlPlane,
        /// The remaining control planes would not be a majority. Add control planes. To retire the cluster, delete
        /// the TalosCluster.
        QuorumWouldBreak,
        /// Fewer than `spec.controlPlane.count` would remain. Add a control plane.
        BelowDeclaredCount,
        /// Too few healthy voters would remain. Fix or remove the unhealthy ones first. To [reboot the only control
        /// plane](../machines.md#the-only-control-plane-or-the-last-worker), use `--allow-downtime`.
        EtcdUnhealthy,
        /// No endpoint returned a member list with a leader. Restore access to the Talos APIs in the message.
        EtcdUnreachable,
        /// etcd has had no leader for five minutes. Recover the machines, or [restore
        /// etcd](../disaster-recovery.md). A removal cannot fix this.
        QuorumLost,
        /// Some control planes run a separate etcd cluster. This blocks all work, including that on workers, while
        /// the TalosCluster is not `Ready`. [Power off the discarded
        /// cluster](../disaster-recovery.md#if-old-control-planes-return).
        MultipleEtcdClusters,
        /// A member is joining. Wait for its promotion, or remove it.
        LearnerPresent,
        /// Another control plane is cordoned or not running, or its API server is not ready. A rollout also waits
        /// for a control plane that is itself cordoned. Uncordon it if no maintenance is in progress.
        OtherMayLeave,
        /// A member matches no machine, or two. Approve its machine, or correct `etcd-member-id`. Only if the
        /// machine is permanently gone, run `talosctl -n NODE etcd remove-member ID`.
        UnknownMember,
        /// No other machine can run workloads. Add or uncordon a worker, allow workloads on the control planes
        /// (`spec.schedulable`), or set `allow-last-worker=true`.
        LastWorker,
        /// The machine has the only copy of a volume, or the state of its storage is unknown. See [Local
        /// data](../storage.md#local-data).
        LocalData,
        /// Pods remain on the Node. See [A drain is blocked](../troubleshooting.md#drainfailed).
        DrainFailed,
        /// Other work has [priority](safety-model.md#priority), or another machine is recovering from a
        /// configuration change or a reboot (rule `alone`). Wait.
        Yielded,
        /// Talos or etcd rejected the request. See the message. Retried every 30 s.
        LeaveFailed,
        /// Talos rejected the reset. See the message. Retried every 30 s.
        ResetFailed,
        /// The response to a call was lost. Wait up to five minutes past the call's deadline. If it still
        /// [waits for its sender](safety-model.md#lost-responses), `kubectl ichor why` names the pod to delete.
        OutcomeUnknown,
        /// A different machine responds. Correct `spec.address`.
        IdentityMismatch,
        /// The machine was reinstalled during the removal. Cancel, then remove it again.
        Reinstalled,
        /// Another TalosMachine owns the machine or Node. Cancel.
        DuplicateMachine,
        /// The UUID is missing or zero, so the wipe could not be confirmed. Run `talosctl -n ADDRESS meta write
        /// 0x0f "$(uuidgen)"`. On a board without SMBIOS, reset manually, power off and set `skip-reset=true`. For
        /// Talos in a container, `kubectl ichor why NAME` prints the steps.
        NoHardwareUUID,
        /// Talos reports a different machine type. Cancel, and recreate the object with the correct role.
        RoleMismatch,
        /// The Node cannot be identified, or belongs to another machine. Cancel, correct or omit `spec.nodeName`,
        /// and retry. Or power the machine off.
        NodeUnknown,
        /// The talosconfig is missing, unlabeled, malformed, expired or for another cluster. Fix the
        /// [Secret](../install.md#secrets). It is reloaded within a minute.
        CredentialsInvalid,
        /// The Node is up, but the Talos API does not respond. Restore access, or power the machine off and wait
        /// five minutes.
        NodeUnreachable,
        /// The final checks took over ten seconds. Check Kubernetes and Talos API latency. Removals and automatic
        /// work retry every 30 s. A reboot or Talos upgrade that you requested pauses until you resume it.
        ReadsTooSlow,
        /// There is no partition to wipe, for example after a disk failure. Power off, wait five minutes and set
        /// `skip-reset=true`.
        NoPartitions,
        /// The machine rebooted after leaving etcd. Wait. The agent removes the member again, then wipes the
        /// machine.
        Rejoining,
        /// The wiped machine was configured into the cluster again. Reset it with `talosctl`, or set
        /// `accept-rejoin=true` and create a new TalosMachine.
        Rejoined,
        /// The machine has not responded since the reset. It may have lost a static address. Set `spec.address` to
        /// the address on its console, or wait for the [timeout](safety-model.md#confirming-a-wipe). If the reset
        /// was not observed, power on or set `skip-reset=true`.
        AwaitingWipe,
        /// The machine is dead and not wiped. Power it on, or set `skip-reset=true`.
        SkipResetNeeded,
        /// The object lacks `allow-delete`, or the removal was refused for an hour. [Resume or
        /// cancel](../machines.md#when-a-removal-is-blocked).
        Held,
        /// The TalosCluster does not exist. Recreate it and set `adopt-cluster=UID`, or cancel.
        ClusterMissing,
        /// The TalosCluster was deleted and recreated. Recreate it and set `adopt-cluster=UID`, or cancel.
        ClusterReplaced,
        /// etcd was, or may have been, restored. See [Restored](#restored).
        Restored,
        /// `replace` would reinstall the machine, but its join configuration fails a
        /// [check](talosmachine.md#configuration-checks). Fix the Secret, or cancel. To remove the machine permanently,
        /// delete the annotation `join-again`.
        CannotRejoin,
        /// `spec.mode` of the TalosCluster is `Observe`.
        ObserveMode,
        /// An earlier release of Ichor left the work waiting. Review the work, and run `kubectl ichor resume tcl/NAME`.
        IchorUpgraded,
    }
}

reasons! {
    /// Reasons of `Joined=False`.
    NotJoinedReason {
        /// The machine's etcd member never became a voter.
        NeverVoter,
        /// etcd no longer lists the machine's member.
        MemberGone,
        /// Another member or machine has the same host name or address.
        NameTaken,
        /// The machine or its Node has not been observed yet.
        NotSeen,
    }
}

reasons! {
    /// Reasons of `Joining`.
    JoiningReason {
        /// The configuration is being applied.
        Sending,
        /// The machine is installing Talos or booting.
        Starting,
        /// The machine responds, but its services, etcd member or API server are not ready.
        CatchingUp,
        /// Another operation holds the cluster lock. The join continues automatically.
        ClusterLockHeld,
        /// The certificate changed after a boot, clock change or address change. Compare it with the console and
        /// approve again.
        FingerprintChanged,
        /// The machine at the address is a different one, is already running or has another TalosMachine. Correct
        /// the address, or remove the other object.
        IdentityMismatch,
        /// The Secret is missing or unlabeled, its configuration fails a [check](talosmachine.md#configuration-checks),
        /// or a machine could not be read for the check. Fix the [Secret](../install.md#secrets), or the machine
        /// in the message.
        NoConfiguration,
        /// An etcd member has the same name or address. Remove that member, or
        /// [replace](../machines.md#a-dead-disk) the machine's own.
        NameTaken,
        /// etcd cannot accept a new member. The join continues automatically.
        EtcdUnhealthy,
        /// Talos rejected the configuration. Fix the error in the message.
        Refused,
        /// The machine did not start or become a voter in time. Check its console.
        TakesLong,
        /// The result of another operation's call to the machine is not known yet. The join continues
        /// automatically.
        OutcomeUnknown,
        /// etcd was, or may have been, restored. See [Restored](#restored).
        Restored,
        /// `spec.mode` of the TalosCluster is `Observe`.
        ObserveMode,
        /// An earlier release of Ichor left the work waiting. Review the work, and run `kubectl ichor resume tcl/NAME`.
        IchorUpgraded,
    }
}

reasons! {
    /// Reasons of `ConfigApplied`.
    ConfigurationReason {
        /// The machine runs with all of its patches. The status is `True`.
        Applied,
        /// A change requires a reboot. See [TalosConfigPatch](#talosconfigpatch).
        RebootPending,
        /// An entry was changed outside Ichor. See [TalosConfigPatch](#talosconfigpatch).
        Conflict,
        /// The rollout has not reached this machine. The message gives the cause.
        Waiting,
        /// A change is being applied or checked.
        Sending,
        /// Talos rejected a change, its trial failed, or it needs consent in `spec.allow`. See
        /// [TalosConfigPatch](#talosconfigpatch).
        Refused,
        /// A patch sets a field that the machine's Talos version lacks. It is applied after an upgrade, and other
        /// changes continue.
        NeedsUpgrade,
        /// A change [waits for a new file](talosconfigpatch.md#files-that-a-component-reads) of `machine.files`. Other
        /// changes continue.
        NeedsFile,
        /// The machine has been unhealthy since a change, which blocks the rollout. Fix or delete the patch.
        NotWell,
        /// A boot-time change left this or another machine unhealthy. Fix or delete the patch, or retry with
        /// `kubectl ichor resume MACHINE`.
        Reverted,
        /// `spec.mode` of the TalosCluster is `Observe`, so changes are not applied.
        ObserveMode,
        /// An earlier release of Ichor left the work waiting. Review the work, and run `kubectl ichor resume tcl/NAME`.
        IchorUpgraded,
    }
}

reasons! {
    /// Reasons of a TalosMachine's `Ready`.
    MachineReadyReason {
        /// The Talos API responds, and the Node or etcd member is healthy. The status is `True`.
        Healthy,
        /// The machine is not approved.
        NotApproved,
        /// The machine was rejected.
        Rejected,
        /// The Talos API does not respond.
        NodeUnreachable,
        /// The Talos API responds, but the Node or Talos is not ready.
        NodeNotReady,
        /// etcd no longer lists the member, but its data is still on the machine. A reboot keeps that data, so
        /// [wipe the machine](../disaster-recovery.md#if-old-control-planes-return).
        StaleEtcdData,
        /// The machine has no configuration yet.
        Maintenance,
        /// A different machine responds. Correct `spec.address`, or set `accept-hardware=UUID` after replacing the
        /// mainboard.
        IdentityMismatch,
        /// Another TalosMachine owns the machine: the one managed from Git, or else the first. Delete the
        /// duplicate, which does not affect the machine.
        DuplicateMachine,
        /// The machine is healthy, but [cannot be removed](#removal) without a hardware UUID. The status is `True`.
        NoHardwareUUID,
        /// The machine type that Talos reports differs from `spec.role`. See [Removal](#removal).
        RoleMismatch,
        /// An older TalosMachine has the same address or Node name.
        DuplicateAddress,
        /// The Talos credentials cannot be used. See [Removal](#removal).
        CredentialsInvalid,
        /// The etcd member is unhealthy.
        EtcdUnhealthy,
        /// The TalosCluster does not exist. See [Removal](#removal).
        ClusterMissing,
        /// The TalosCluster was deleted and recreated. See [Removal](#removal).
        ClusterReplaced,
    }
}

reasons! {
    /// Reasons of `NodeReady`.
    NodeReadyReason {
        /// The Node is Ready.
        KubeletReady,
        /// The Node is not Ready, or does not exist.
        KubeletNotReady,
    }
}

reasons! {
    /// Reasons of `ControlPlaneReady`.
    ControlPlaneReason {
        /// The API server, controller manager and scheduler are ready. The status is `True`.
        StaticPodsReady,
        /// The pod in the message is starting or failing.
        StaticPodNotReady,
        /// The agent could not list the API server pods. The status is `Unknown`.
        StaticPodsUnknown,
    }
}

reasons! {
    /// Reasons of a TalosCluster's `Transitioning`.
    TransitioningReason {
        /// An even number of approved control planes.
        EvenControlPlaneCount,
        /// An even number of etcd voters.
        EvenVoterCount,
        /// An etcd member is a learner or has not started.
        LearnerPresent,
        /// No control plane is being added or removed.
        StableControlPlaneCount,
    }
}

reasons! {
    /// Reasons of a TalosConfigPatch's `Ready`.
    PatchReason {
        /// All target machines run with the patch, and no machine still has a value that was dropped from it.
        Applied,
        /// The rollout is incomplete. `status.machines` gives a reason for each machine.
        Pending,
        /// The change is staged, or will be once the first machine of the role has booted healthy with it. Run
        /// `kubectl ichor reboot --pending --queue`.
        RebootPending,
        /// An entry was changed outside Ichor. [Resolve the drift](../configure.md#resolve-drift).
        Conflict,
        /// Talos rejected the change, or the change was reverted after a trial or a failed boot. No other machine
        /// receives it. Fix or delete the patch, or repeat a failed trial with `kubectl ichor resume tcp/NAME`.
        Refused,
        /// The patch is invalid or exceeds a limit, or its Secret cannot be read. Until you fix it, its machines
        /// keep its earlier values. With `[held since upgrade]`, it stays inactive until you change its spec, for
        /// example by adding a comment.
        Unusable,
        /// An [earlier version](../install.md#upgrade-ichor) stored the patch without applying it. Edit its spec or
        /// recreate it to activate it.
        NotActedOn,
    }
}

reasons! {
    /// Reasons of a TalosConfigPatch's `LegacyRules`.
    LegacyRulesReason {
        /// The patch is read as Talos reads it. The status is `False`.
        TalosRules,
    }
}

reasons! {
    /// Reasons of a TalosCluster's `Healthy` and `Ready`.
    ClusterReason {
        /// No action is needed.
        AllHealthy,
        /// An etcd member matches no TalosMachine. See [Removal](#removal).
        UnknownMember,
        /// A TalosMachine disappeared during its removal. [Clean
        /// up](../troubleshooting.md#abandonedremoval).
        AbandonedRemoval,
        /// Another TalosCluster reports the same etcd members. Delete one.
        DuplicateCluster,
        /// etcd is not healthy. See [Removal](#removal).
        EtcdUnhealthy,
        /// No control plane returned an etcd member list with a leader. See [Removal](#removal).
        EtcdUnreachable,
        /// etcd has had no leader for five minutes. A removal cannot fix this. See [Removal](#removal).
        QuorumLost,
        /// Some control planes run a separate etcd cluster, such as the one that a restore discarded. See
        /// [Removal](#removal).
        MultipleEtcdClusters,
        /// The talosconfig or kubeconfig [Secret](../install.md#secrets) is unusable. During a deletion, you can
        /// set `deletionPolicy: Orphan` instead of fixing it.
        CredentialsInvalid,
        /// `deletionPolicy: Reset` would wipe the agent's own cluster. Set `Orphan`.
        OwnCluster,
        /// An API server is unreachable, so the agent cannot rule out `OwnCluster` and resets nothing.
        KubernetesUnreachable,
        /// The deletion waits for `allow-delete=true`, for example after the CRD was deleted.
        Held,
        /// The TalosCluster is being deleted.
        TearingDown,
        /// No machine is approved yet.
        NoMachines,
        /// A machine that was removed without a wipe responds again. Reset it.
        NotWipedSeenAgain,
        /// The deletion would wipe the machines, and `spec.mode` is `Observe`.
        ObserveMode,
    }
}

words! {
    /// The Talos call that `status.intent.step` names.
    IntentStep {
        /// The machine leaves etcd.
        LeaveEtcd,
        /// Another control plane removes the machine's etcd member.
        RemoveMember,
        /// The machine is wiped.
        Reset,
        /// The machine receives its first configuration.
        Join,
        /// The machine's configuration is changed.
        Configure,
        /// A failing configuration trial is reverted.
        RevertTrial,
        /// The machine reboots.
        Reboot,
        /// The machine powers off.
        Shutdown,
        /// Sets omitted Kubernetes images to the running ones, before a Talos upgrade.
        PinImages,
        /// Runs the Talos installer.
        Install,
        /// The image of a Kubernetes component is changed.
        UpgradeKubernetes,
        /// Another control plane removes the dead etcd member of a machine that joins again.
        ReplaceMember,
        /// A short configuration trial moves the virtual IP to another control plane.
        MoveVirtualIP,
        /// The machine's original configuration is applied after that trial.
        RestoreVirtualIP,
        /// A call that this release does not know. Never stored.
        Unknown,
    }
}

impl IntentStep {
    /// Whether the call removes an etcd member.
    pub fn leaves_etcd(self) -> bool {
        matches!(self, Self::LeaveEtcd | Self::RemoveMember)
    }

    /// Whether the call is part of a removal.
    pub fn is_removal(self) -> bool {
        self.leaves_etcd() || self == Self::Reset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_steps_round_trip_and_are_ordered() {
        for step in RemovalStep::ALL {
            assert_eq!(RemovalStep::parse(step.as_str()), Some(*step));
        }
        assert!(RemovalStep::Drain < RemovalStep::LeaveEtcd);
    }
}
