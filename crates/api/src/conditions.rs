//! Condition types and their reasons. Scripts and alerts match these names, so they never change.

macro_rules! words {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident),+ $(,)? }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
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

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

/// Like `words!`, for reasons. Each needs a class in [`crate::reason`].
macro_rules! reasons {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident),+ $(,)? }) => {
        $crate::conditions::words! { $(#[$meta])* $name { $($(#[$doc])* $variant),+ } }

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
/// `Complete` on a TalosOperation that finished successfully.
pub const COMPLETE: &str = "Complete";
/// `Failed` on a TalosOperation that ended without success.
pub const FAILED: &str = "Failed";
/// [`RecordedReason::NotActedOn`] as text.
pub const NOT_ACTED_ON: &str = "NotActedOn";
/// `Restored` on a TalosCluster: True while work is held because etcd was, or may have been, restored.
pub const RESTORED: &str = "Restored";
/// `UpToDate` on a TalosCluster that requests a version or an installer: every machine runs it.
pub const UP_TO_DATE: &str = "UpToDate";
/// `LegacyRules` on a TalosConfigPatch: True while documents keep the meaning that an earlier release gave them.
pub const LEGACY_RULES: &str = "LegacyRules";
/// `Observing` on a TalosCluster in `Observe` mode: True once no work is in progress.
pub const OBSERVING: &str = "Observing";
/// `Schedulable` on a TalosMachine: its Node accepts pods that have no tolerations.
pub const SCHEDULABLE: &str = "Schedulable";

reasons! {
    /// Reasons of `Progressing` while a rollout waits to start its next machine.
    RolloutReason {
        /// A user paused the operation, or the cluster's automatic rollouts.
        RolloutPaused,
        /// No maintenance window is open.
        WindowClosed,
        /// A health check is false, selects no object or cannot be evaluated.
        HealthCheckFailed,
        /// The agent is not allowed to list the objects of a health check.
        HealthCheckForbidden,
        /// Replicated storage is degraded or rebuilding.
        StorageRecovering,
        /// The state of replicated storage is missing, stale or unreadable.
        StorageUnknown,
        /// Replicated storage has a fault that does not heal by waiting.
        StorageFaulted,
        /// Evicted pods have no Ready replacements yet.
        WorkloadsNotReady,
        /// `spec.rollout.delay` has not passed since the previous machine.
        Delay,
        /// Another worker would exceed `spec.workers.maxUnavailable`.
        MaxUnavailable,
        /// An upgrade waits for its etcd backup.
        BackingUp,
        /// The backup that an upgrade requires has failed, or is not configured.
        BackupUnavailable,
        /// A DaemonSet's pod was Ready before a machine's reboot, and is not Ready an hour after it.
        DaemonSetNotReady,
        /// A machine cannot run the same workloads as before its last change.
        NotRecovered,
    }
}

reasons! {
    /// Reasons of `UpToDate`. Those that block an upgrade are also reasons of `Progressing`.
    UpgradeReason {
        /// Every machine runs the requested versions and installers.
        VersionsMatch,
        /// An upgrade is running, or about to start.
        Upgrading,
        /// The upgrade waits for a maintenance window, another operation or the end of a pause that a user requested.
        UpgradeWaiting,
        /// The current operation has failed, has paused after a failure, or is blocked.
        UpgradeStalled,
        /// Automatic upgrades are held, because an unfinished one was deleted.
        UpgradeCanceled,
        /// Automatic upgrades are held, because a skipped machine is behind the others.
        MachineSkipped,
        /// Automatic upgrades are held, because of a rollback or a fallback boot.
        RolledBack,
        /// Automatic upgrades are held, because a user requested another image or version.
        ExplicitUpgrade,
        /// etcd was, or may have been, restored. The upgrade needs to be confirmed again.
        Restored,
        /// A machine has not reported what it runs.
        MachineUnknown,
        /// A version is not in the compatibility table of this release.
        UnknownVersion,
        /// A Talos version does not support the Kubernetes version that it would run.
        UnsupportedPair,
        /// The upgrade would skip a minor version.
        MinorSkipped,
        /// A machine runs a newer version than the target.
        Downgrade,
        /// The etcd of the older Talos cannot read the current data.
        EtcdDowngrade,
        /// A machine runs in a container, or runs a Talos version before 1.13.
        NotUpgradable,
        /// A machine's installer image cannot be derived.
        InstallerUnknown,
        /// The installer does not fit a machine's platform, Secure Boot setting or overlay.
        InstallerMismatch,
        /// The upgrade would drop kernel arguments.
        KernelArgsEndangered,
        /// A machine has a staged configuration, which the installer would not validate.
        ConfigurationStaged,
        /// A new minor version requires a backup, and `spec.backup` is not set.
        BackupRequired,
        /// The etcd of the new Talos version cannot start with a control plane's etcd version or arguments.
        EtcdIncompatible,
        /// A machine has booted its installer without an extension that `spec.upgrades.installers` lists.
        ExtensionMissing,
        /// `spec.mode` is `Observe`, so no upgrade starts.
        ObserveMode,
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
        /// etcd's raft index is lower than the recorded one, so etcd was restored.
        RaftIndexDecreased,
        /// Every control plane has rebooted, as after a restore or a power failure, and work was pending.
        AllControlPlanesRebooted,
        /// Work is pending and no control plane is reachable, so a restore cannot be ruled out. The status is Unknown.
        ControlPlanesUnreachable,
        /// An administrator released the held work.
        Acknowledged,
    }
}

reasons! {
    /// Reasons of `Observing`.
    ObservingReason {
        /// No work is in progress. Ichor changes no machine and no Node until the mode is `Manage`.
        ObserveMode,
        /// Work that began in `Manage` mode has not reached a safe state yet.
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
    BlockedReason {
        /// Another operation holds the cluster lock.
        ClusterLockHeld,
        /// A control plane is being added or removed.
        ClusterTransitioning,
        /// No control plane would remain.
        LastControlPlane,
        /// The remaining control planes would not be a majority.
        QuorumWouldBreak,
        /// Fewer control planes than `spec.controlPlane.count` would remain.
        BelowDeclaredCount,
        /// Too few etcd voters are healthy.
        EtcdUnhealthy,
        /// No control plane returned an etcd member list with a leader.
        EtcdUnreachable,
        /// etcd has had no leader for five minutes. A removal cannot fix this.
        QuorumLost,
        /// The control planes form several etcd clusters, and none of them can be trusted.
        MultipleEtcdClusters,
        /// An etcd member is a learner or has not started.
        LearnerPresent,
        /// Another control plane is cordoned or not running, and may be about to reboot.
        OtherMayLeave,
        /// An etcd member matches no TalosMachine.
        UnknownMember,
        /// No other machine can run workloads.
        LastWorker,
        /// The machine has, or may have, the only copy of some data.
        LocalData,
        /// Pods remain on the Node.
        DrainFailed,
        /// A more urgent operation goes first.
        Yielded,
        /// Talos or etcd rejected the request to remove the member.
        LeaveFailed,
        /// Talos rejected the reset.
        ResetFailed,
        /// An irreversible call was sent and its outcome is not known yet.
        OutcomeUnknown,
        /// A different machine responds at `spec.address`.
        IdentityMismatch,
        /// The machine was reinstalled during the removal.
        Reinstalled,
        /// Another TalosMachine owns this machine.
        DuplicateMachine,
        /// The machine has no hardware UUID, so its wipe could not be confirmed.
        NoHardwareUUID,
        /// The machine type that Talos reports differs from `spec.role`.
        RoleMismatch,
        /// The machine's Node cannot be identified.
        NodeUnknown,
        /// The Talos credentials cannot be used.
        CredentialsInvalid,
        /// The machine's Talos API is unreachable.
        NodeUnreachable,
        /// The Kubernetes or Talos API is so slow that the final checks expired.
        ReadsTooSlow,
        /// The machine reports no partition to wipe.
        NoPartitions,
        /// The machine rebooted after leaving etcd and is about to rejoin it.
        Rejoining,
        /// The machine was wiped and configured again into this cluster.
        Rejoined,
        /// The machine has not responded since the reset.
        AwaitingWipe,
        /// The machine is dead and cannot be wiped. Finishing requires the annotation `skip-reset`.
        SkipResetNeeded,
        /// The removal needs an administrator's confirmation.
        Held,
        /// The TalosCluster does not exist.
        ClusterMissing,
        /// The TalosCluster was deleted and recreated.
        ClusterReplaced,
        /// etcd was, or may have been, restored. The request needs to be confirmed again.
        Restored,
        /// The machine is being reinstalled, but its join configuration is missing or does not fit.
        CannotRejoin,
        /// `spec.mode` of the TalosCluster is `Observe`.
        ObserveMode,
    }
}

/// The former name of [`BlockedReason`].
#[deprecated(note = "use BlockedReason")]
pub type StandstillReason = BlockedReason;

reasons! {
    /// Reasons on an object that an agent stored without acting on it.
    RecordedReason {
        /// The agent did not implement the request.
        NotActedOn,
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
        /// Another operation holds the cluster lock.
        ClusterLockHeld,
        /// The machine's certificate does not match `spec.join`.
        FingerprintChanged,
        /// The machine at the address is a different one, is already running or has another TalosMachine.
        IdentityMismatch,
        /// The configuration is missing, cannot be checked or does not fit the machine.
        NoConfiguration,
        /// An etcd member has the same name or address.
        NameTaken,
        /// etcd cannot accept a new member.
        EtcdUnhealthy,
        /// Talos rejected the configuration.
        Refused,
        /// The machine did not start or become an etcd voter in time.
        TakesLong,
        /// The result of another operation's call to the machine is not known yet.
        OutcomeUnknown,
        /// etcd was, or may have been, restored. The request needs to be confirmed again.
        Restored,
        /// `spec.mode` of the TalosCluster is `Observe`.
        ObserveMode,
    }
}

reasons! {
    /// Reasons of `ConfigApplied`.
    ConfigurationReason {
        /// The machine runs with all of its patches.
        Applied,
        /// A change requires a reboot.
        RebootPending,
        /// An entry was changed outside Ichor.
        Conflict,
        /// The rollout has not reached this machine.
        Waiting,
        /// A change is being applied or checked.
        Sending,
        /// Talos rejected a change, its trial failed, or it needs consent in `spec.allow`.
        Refused,
        /// A patch sets a field that requires a newer version of Talos.
        NeedsUpgrade,
        /// A change depends on a file that `machine.files` writes at the next boot.
        NeedsFile,
        /// The machine has been unhealthy since a change.
        NotWell,
        /// A boot-time change left this or another machine unhealthy, and is not retried automatically.
        Reverted,
        /// `spec.mode` of the TalosCluster is `Observe`, so changes are not applied.
        ObserveMode,
    }
}

reasons! {
    /// Reasons of a TalosMachine's `Ready`.
    MachineReadyReason {
        /// The Talos API responds, and the Node or etcd member is healthy.
        Healthy,
        /// The machine is not approved.
        NotApproved,
        /// The machine was rejected.
        Rejected,
        /// The machine's Talos API is unreachable.
        NodeUnreachable,
        /// The Talos API responds, but the Node or Talos is not ready.
        NodeNotReady,
        /// The machine has the data of a former etcd member, and cannot rejoin until it is wiped.
        StaleEtcdData,
        /// The machine is in maintenance mode and has no configuration.
        Maintenance,
        /// A different machine responds at `spec.address`.
        IdentityMismatch,
        /// Another TalosMachine owns this machine.
        DuplicateMachine,
        /// The machine is healthy, but cannot be removed without a hardware UUID.
        NoHardwareUUID,
        /// The machine type that Talos reports differs from `spec.role`.
        RoleMismatch,
        /// Another machine of the cluster has this address or node name.
        DuplicateAddress,
        /// The Talos credentials cannot be used.
        CredentialsInvalid,
        /// The machine's etcd member is unhealthy.
        EtcdUnhealthy,
        /// The TalosCluster does not exist.
        ClusterMissing,
        /// The TalosCluster was deleted and recreated.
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
        /// The control plane's static pods are ready.
        StaticPodsReady,
        /// A static pod has not started, or is not ready.
        StaticPodNotReady,
        /// The agent could not list the pods.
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
        /// All target machines run with the patch.
        Applied,
        /// The rollout is incomplete.
        Pending,
        /// A change requires a reboot.
        RebootPending,
        /// An entry was changed outside Ichor.
        Conflict,
        /// Talos rejected the configuration.
        Refused,
        /// The patch is invalid, exceeds a limit or cannot be read.
        Unusable,
        /// An earlier release stored the patch without applying it. Editing its spec activates it.
        NotActedOn,
    }
}

reasons! {
    /// Reasons of a TalosConfigPatch's `LegacyRules`.
    LegacyRulesReason {
        /// The patch is read as Talos reads it.
        TalosRules,
        /// An earlier release read some documents differently, and the spec is unchanged since.
        UnchangedSinceUpgrade,
    }
}

reasons! {
    /// Reasons of a TalosCluster's `Healthy` and `Ready`.
    ClusterReason {
        /// No action is needed.
        AllHealthy,
        /// An etcd member matches no TalosMachine.
        UnknownMember,
        /// A TalosMachine disappeared during its removal.
        AbandonedRemoval,
        /// Another TalosCluster reports the same etcd cluster.
        DuplicateCluster,
        /// etcd is not healthy.
        EtcdUnhealthy,
        /// No control plane returned an etcd member list with a leader.
        EtcdUnreachable,
        /// etcd has had no leader for five minutes. A removal cannot fix this.
        QuorumLost,
        /// Some control planes run a separate etcd cluster, such as the one that a restore discarded.
        MultipleEtcdClusters,
        /// The talosconfig or kubeconfig is unusable.
        CredentialsInvalid,
        /// Teardown with `Reset` would reset the agent's own cluster.
        OwnCluster,
        /// An API server is unreachable, so the agent cannot rule out `OwnCluster`.
        KubernetesUnreachable,
        /// The deletion waits for the annotation `allow-delete`.
        Held,
        /// The cluster is being deleted.
        TearingDown,
        /// No machine is approved yet.
        NoMachines,
        /// A machine that was removed without a wipe responds again.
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
