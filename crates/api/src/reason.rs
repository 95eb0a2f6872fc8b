//! Every reason that Ichor reports, and whether it needs a person.
//!
//! The enums in [`crate::conditions`] list the reasons of each condition. Each converts to
//! [`Reason`], so a new reason does not compile until it has a row in this table:
//!
//! ```
//! use ichor_api::conditions::BlockedReason;
//! use ichor_api::reason::{Class, Reason, Remedy};
//!
//! let class = Reason::from(BlockedReason::DrainFailed).class(std::time::Duration::ZERO);
//! assert_eq!(class, Class::NeedsAction(Remedy::UnblockDrain));
//! ```
//!
//! A reason cannot need action without a remedy:
//!
//! ```compile_fail,E0308
//! let _: ichor_api::reason::Class = ichor_api::reason::Class::NeedsAction;
//! ```

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::operation::OperationPhase;

/// What a reason means for an administrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The work is in progress, or has finished.
    Progressing,
    /// The wait ends without a person, or a person chose it.
    Waiting,
    /// The work does not continue until a person acts.
    NeedsAction(Remedy),
}

/// What resolves a reason. `kubectl ichor why` prints the commands for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Repair the machine, or continue without it.
    RepairMachine,
    /// Repair another machine.
    RepairPeer,
    /// Fix etcd, the control plane's membership or the credentials.
    RepairCluster,
    /// Check the agent and its TalosCluster.
    CheckAgent,
    /// Make the pod that blocks the drain evictable.
    UnblockDrain,
    /// Accept that the last control plane or worker goes down.
    AllowDowntime,
    /// Fix the condition that a rollout checks between machines.
    FixGate,
    /// Confirm that the work continues.
    Resume,
    /// Delete the agent pod that may still be sending a call.
    StopSender,
    /// Boot the image that is installed.
    BootImage,
    /// Correct the upgrade's versions, installers or preconditions.
    CorrectUpgrade,
    /// Correct a TalosConfigPatch.
    CorrectPatch,
    /// Fix the backup's settings or its bucket.
    FixBackup,
    /// Decide how a removal ends.
    DecideRemoval,
}

enum Kind {
    Fine,
    /// A step that needs action if it has not ended after this many minutes.
    Runs(u64),
    /// A state that a person chose, or that a maintenance window or a delay bounds.
    Chosen,
    /// A wait behind other work, which reports its own state.
    Behind,
    /// A wait that needs action after this many minutes.
    Waits(u64, Remedy),
    Needs(Remedy),
    /// A reason of a newer release.
    Unknown,
}

macro_rules! table {
    ($($kind:expr => $($name:ident)+;)+) => {
        /// The reason of a condition, of a machine in an operation, or of an item in `kubectl ichor why`.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[allow(missing_docs, reason = "the enum of each condition documents its reasons")]
        pub enum Reason {
            $($($name,)+)+
            /// The agent has not reported a reason yet.
            #[default]
            Unset,
            /// A reason of a newer release, which is written back unchanged.
            Other(&'static str),
        }

        impl Reason {
            /// The reason as objects store it.
            pub fn as_str(self) -> &'static str {
                match self {
                    $($(Self::$name => stringify!($name),)+)+
                    Self::Unset => "",
                    Self::Other(text) => text,
                }
            }

            /// The reason that objects store as `text`.
            pub fn named(text: &str) -> Self {
                match text {
                    $($(stringify!($name) => Self::$name,)+)+
                    "" => Self::Unset,
                    other => Self::Other(intern(other)),
                }
            }

            #[allow(clippy::enum_glob_use, clippy::match_same_arms, reason = "a table")]
            fn kind(self) -> Kind {
                use {Kind::*, Remedy::*};
                match self {
                    $($(Self::$name)|+ => $kind,)+
                    Self::Unset => Fine,
                    Self::Other(_) => Unknown,
                }
            }
        }
    };
}

table! {
    Fine =>
        Healthy AllHealthy Applied VersionsMatch Verified Acknowledged AcceptsPods Cordoned Tainted
        KubeletReady StaticPodsReady StableControlPlaneCount TalosRules
        Complete Canceled Skipped UnderPressure VersionChanged SchematicChanged ExtensionsLost Member Node;
    // These explain a trial, whose result `ConfigApplied` reports.
    Fine =>
        ComponentUnhealthy HealthUnknown NameServersFailed TimeServersFailed PodNetworkFailed
        ClusterDNSFailed VolumeFailed;
    // These explain why a pod remains during a drain, whose result the work reports.
    Fine =>
        Agent Budget Denied EmptyDir Error Finalizer GracePeriod LastReplica NamespaceTerminating
        NotMigratable SeveralBudgets Terminating Throttled Unmanaged;
    // These summarize other work, whose steps have bounds.
    Fine =>
        Upgrading TearingDown Teardown;
    Runs(30) =>
        Sent ComingBack APIDowntime;
    Runs(60) =>
        Pending Running Lock Check LeaveEtcd Reset Confirm Finish Sending Starting CatchingUp
        Staging Installing UpgradingComponent BackingUp;
    Runs(120) =>
        Drain AwaitingDaemonSets PullingInstaller PullingImages ApplyingManifests;
    Chosen =>
        RolloutPaused WindowClosed Delay RebootPending Rejected RolloutHeld RolloutCanceled
        PoweredOff NotWiped ObserveMode;
    Behind =>
        ClusterLockHeld Yielded Queued Waiting UpgradeWaiting;
    Waits(10, RepairPeer) =>
        OtherMayLeave WorkloadsNotReady;
    Waits(10, RepairMachine) =>
        ConfigurationInProgress;
    Waits(10, FixGate) =>
        NotRecovered;
    Waits(20, RepairCluster) =>
        LearnerPresent Rejoining;
    Waits(20, StopSender) =>
        OutcomeUnknown;
    Waits(30, CheckAgent) =>
        FinishingWork;
    Waits(60, FixGate) =>
        StorageRecovering;
    Needs(RepairMachine) =>
        NodeUnreachable NodeNotReady KubeletNotReady IdentityMismatch DuplicateMachine
        DuplicateAddress RoleMismatch NodeUnknown NoHardwareUUID Maintenance NotApproved
        AwaitingPowerOn StaticPodNotReady StaticPodsUnknown ComponentNotReady NeverVoter MemberGone
        NameTaken NotSeen FingerprintChanged NoConfiguration TakesLong MachineUnknown StaleEtcdData;
    Needs(RepairCluster) =>
        ClusterTransitioning EvenControlPlaneCount EvenVoterCount ControlPlaneMissing
        LastControlPlane QuorumWouldBreak BelowDeclaredCount EtcdUnhealthy EtcdUnreachable
        QuorumLost UnknownMember CredentialsInvalid ReadsTooSlow MultipleEtcdClusters;
    Needs(CheckAgent) =>
        AgentNotReporting Deleting DuplicateCluster OwnCluster KubernetesUnreachable NoMachines
        ClusterMissing ClusterReplaced NoProgress;
    Needs(UnblockDrain) =>
        DrainFailed;
    Needs(AllowDowntime) =>
        DowntimeNotAllowed LastWorker;
    Needs(FixGate) =>
        HealthCheckFailed HealthCheckForbidden StorageUnknown MaxUnavailable BackupUnavailable
        DaemonSetNotReady StorageFaulted;
    Needs(Resume) =>
        Held Failed Paused Restored IchorUpgraded RaftIndexDecreased AllControlPlanesRebooted
        ControlPlanesUnreachable UpgradeStalled UpgradeCanceled MachineSkipped RolledBack
        ExplicitUpgrade InstallFailed InstallUnconfirmed FallbackBoot ManifestFailed;
    Needs(BootImage) =>
        UpgradePending;
    Needs(CorrectUpgrade) =>
        UnknownVersion UnsupportedPair MinorSkipped Downgrade EtcdDowngrade NotUpgradable
        InstallerUnknown InstallerMismatch KernelArgsEndangered ConfigurationStaged BackupRequired
        EtcdIncompatible InstallerUnavailable NoPreviousImage PreflightFailed RemovedFeatureInUse
        ImageUnavailable ExtensionMissing;
    Needs(CorrectPatch) =>
        Conflict Refused NeedsUpgrade NeedsFile NotWell Reverted Unusable NotActedOn OverrideReverted;
    Needs(FixBackup) =>
        PruneFailed NoBackup BackupNotConfigured BackupCredentialsInvalid BucketUnavailable
        UploadFailed SnapshotFailed DatabaseDamaged SpoolUnavailable ReadBackFailed BackupTimedOut;
    Needs(DecideRemoval) =>
        LocalData LeaveFailed ResetFailed Reinstalled NoPartitions Rejoined AwaitingWipe
        SkipResetNeeded CannotRejoin AbandonedRemoval Abandoned NotWipedSeenAgain SeenAgain
        ForeignFinalizer;
}

impl Reason {
    /// The class of a state that has had this reason for `age`.
    pub fn class(self, age: Duration) -> Class {
        match self.kind() {
            Kind::Fine | Kind::Runs(_) => Class::Progressing,
            Kind::Waits(minutes, remedy) if age >= Duration::from_mins(minutes) => {
                Class::NeedsAction(remedy)
            }
            Kind::Chosen | Kind::Behind | Kind::Waits(..) => Class::Waiting,
            Kind::Needs(remedy) => Class::NeedsAction(remedy),
            Kind::Unknown => Class::NeedsAction(Remedy::CheckAgent),
        }
    }

    /// How long a step with this reason may take before it needs action.
    pub fn bound(self) -> Option<Duration> {
        match self.kind() {
            Kind::Runs(minutes) => Some(Duration::from_mins(minutes)),
            _ => None,
        }
    }

    /// Whether work with this reason only waits for other work.
    pub fn is_queued(self) -> bool {
        matches!(self.kind(), Kind::Behind)
    }

    /// The remedy that this reason has, or will have if it lasts.
    pub fn remedy(self) -> Option<Remedy> {
        match self.kind() {
            Kind::Waits(_, remedy) | Kind::Needs(remedy) => Some(remedy),
            _ => None,
        }
    }

    /// Whether a state that has had this reason for `age` needs a person. An unknown reason does.
    pub fn needs_action(self, age: Duration) -> bool {
        matches!(self.class(age), Class::NeedsAction(_))
    }

    /// Whether this reason needs a person if it lasts.
    pub fn is_obstacle(self) -> bool {
        self.remedy().is_some()
    }

    /// Whether work with this reason is known to make no progress.
    pub fn is_wait(self) -> bool {
        !matches!(self.kind(), Kind::Fine | Kind::Runs(_) | Kind::Unknown)
    }

    /// Whether the reason is [`Unset`](Self::Unset).
    pub fn is_unset(&self) -> bool {
        *self == Self::Unset
    }
}

/// Keeps one copy of `text`, so that [`Reason`] is `Copy`. Only an agent writes reasons, so there are few.
fn intern(text: &str) -> &'static str {
    static SEEN: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut seen = SEEN.lock().unwrap_or_else(PoisonError::into_inner);
    let kept = seen.get(text).copied();
    let kept = kept.unwrap_or_else(|| text.to_owned().leak());
    seen.insert(kept);
    kept
}

impl Serialize for Reason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Reason {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|text| Self::named(&text))
    }
}

impl From<OperationPhase> for Reason {
    fn from(phase: OperationPhase) -> Self {
        match phase {
            OperationPhase::Pending | OperationPhase::Unknown => Self::Pending,
            OperationPhase::Running => Self::Running,
            OperationPhase::Paused => Self::Paused,
            OperationPhase::Complete => Self::Complete,
            OperationPhase::Failed => Self::Failed,
            OperationPhase::Canceled => Self::Canceled,
        }
    }
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_of_a_newer_release_is_kept_and_needs_action() {
        let reason: Reason = serde_json::from_str(r#""SolarFlare""#).unwrap();
        assert_eq!(serde_json::to_string(&reason).unwrap(), r#""SolarFlare""#);
        assert_eq!(reason, Reason::named("SolarFlare"));
        assert!(reason.needs_action(Duration::ZERO) && !reason.is_wait());
    }
}
