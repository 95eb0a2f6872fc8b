//! Condition types, their reasons, and the steps of a removal.
//!
//! Few types, many reasons; a check from outside relies on the words.

macro_rules! words {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident),+ $(,)? }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name { $($(#[$doc])* $variant),+ }

        impl $name {
            /// Every word there is.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// The word as it stands in the object.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => stringify!($variant)),+ }
            }

            /// Reads a word back.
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

/// `Ready`, on clusters, machines and patches.
pub const READY: &str = "Ready";
/// `Joined` on a TalosMachine: its etcd member (or its Node) is part of the cluster.
pub const JOINED: &str = "Joined";
/// `Joining` on a TalosMachine that is given its configuration: True while that goes on, False while it stands still.
pub const JOINING: &str = "Joining";
/// `ConfigApplied` on a TalosMachine: it runs with what its TalosConfigPatches say.
pub const CONFIG_APPLIED: &str = "ConfigApplied";
/// `NodeReady` on a TalosMachine: its Node is Ready, whether or not its Talos API is reachable.
pub const NODE_READY: &str = "NodeReady";
/// `ControlPlaneReady` on a reachable control plane: its API server, controller manager and scheduler are ready.
pub const CONTROL_PLANE_READY: &str = "ControlPlaneReady";
/// `Removal` on a TalosMachine: True while it moves, False while it stands still.
pub const REMOVAL: &str = "Removal";
/// `Transitioning` on a TalosCluster: disruptive operations wait.
pub const TRANSITIONING: &str = "Transitioning";
/// `Healthy` on a TalosCluster: False where a person should look.
pub const HEALTHY: &str = "Healthy";
/// `Progressing` on a TalosOperation: True while it is being done.
pub const PROGRESSING: &str = "Progressing";

words! {
    /// The steps of a removal, in their order; also the reasons of `Removal=True`.
    RemovalStep {
        /// Waiting for, or taking, the cluster lock.
        Lock,
        /// Recounting under the lock.
        Check,
        /// Emptying the Node.
        Drain,
        /// Leaving etcd.
        LeaveEtcd,
        /// Wiping through Talos.
        Reset,
        /// Seeing the machine in maintenance mode.
        Confirm,
        /// Deleting the Node, clearing the finalizer, releasing the lock.
        Finish,
    }
}

words! {
    /// Why a removal stands still: reasons of `Removal=False`.
    BlockedReason {
        /// Another operation holds the cluster lock.
        ClusterLockHeld,
        /// The cluster is between two stable sizes.
        ClusterTransitioning,
        /// It would leave no control plane.
        LastControlPlane,
        /// Those left would be no majority of those there are.
        QuorumWouldBreak,
        /// It would leave fewer control planes than declared.
        BelowDeclaredCount,
        /// A voter, or too many of them, is not healthy.
        EtcdUnhealthy,
        /// No member list with a leader could be had.
        EtcdUnreachable,
        /// No node has reported a leader for five minutes: restore, do not remove.
        QuorumLost,
        /// A learner or unstarted member is listed.
        LearnerPresent,
        /// Another control plane is cordoned or not running: it may be about to reboot.
        OtherMayLeave,
        /// A listed member belongs to no machine.
        UnknownMember,
        /// It is the last worker and nothing else may run workloads.
        LastWorker,
        /// Only this machine keeps some data, and nobody has accepted its loss.
        LocalData,
        /// Pods are left on the Node.
        DrainFailed,
        /// It gave the lock to a more urgent operation.
        Yielded,
        /// Talos or etcd refused the leave.
        LeaveFailed,
        /// Talos refused the reset: nothing was done.
        ResetFailed,
        /// An irreversible call was sent and its outcome is not known yet.
        OutcomeUnknown,
        /// Another machine answers at the address.
        IdentityMismatch,
        /// The machine was installed anew since its removal began.
        Reinstalled,
        /// Another TalosMachine has recorded this machine: nothing is sent to it.
        DuplicateMachine,
        /// Talos tells no hardware UUID, so that it could not be known again after a wipe.
        NoHardwareUUID,
        /// Talos reports another machine type than `spec.role`.
        RoleMismatch,
        /// Which Node belongs to the machine could not be told.
        NodeUnknown,
        /// The Talos credentials cannot be used.
        CredentialsInvalid,
        /// The Talos API of a live Node does not answer.
        NodeUnreachable,
        /// The API server or Talos answer so slowly that a call could not be sent in its time.
        ReadsTooSlow,
        /// It answers, and shows no partition that a reset could name.
        NoPartitions,
        /// The machine rebooted between leave and reset and is about to join again.
        Rejoining,
        /// The machine was wiped and configured again into this cluster.
        Rejoined,
        /// The reset was sent and the machine has not been seen since.
        AwaitingWipe,
        /// The machine is dead and was not wiped: a person must consent to let it go.
        SkipResetNeeded,
        /// Held for a person.
        Held,
        /// The TalosCluster is gone.
        ClusterMissing,
        /// A TalosCluster of that name, but another one.
        ClusterReplaced,
    }
}

words! {
    /// Reasons of `Joined=False`.
    NotJoinedReason {
        /// Its member never was a started voter.
        NeverVoter,
        /// Its member is gone from the list.
        MemberGone,
        /// Its host name or address belongs to another member or machine.
        NameTaken,
        /// It was not seen yet.
        NotSeen,
    }
}

words! {
    /// Reasons of `Joining`.
    JoiningReason {
        /// It is about to be given its configuration.
        Sending,
        /// It was given its configuration, and starts with it.
        Starting,
        /// It runs, and its etcd member does not vote yet.
        CatchingUp,
        /// Another operation holds the cluster lock.
        ClusterLockHeld,
        /// It shows another certificate than the one in `spec.join`.
        FingerprintChanged,
        /// The machine is recorded as another one, or by another TalosMachine.
        IdentityMismatch,
        /// There is no configuration for it, or none that fits it.
        NoConfiguration,
        /// etcd lists a member of its name or address.
        NameTaken,
        /// etcd takes no new member now.
        EtcdUnhealthy,
        /// Talos did not take the configuration.
        Refused,
        /// It has not come up, or not got its vote, within the time for that.
        TakesLong,
        /// A call of another operation to it is not settled.
        OutcomeUnknown,
    }
}

words! {
    /// Reasons of `ConfigApplied`.
    ConfigurationReason {
        /// It runs with what its patches say.
        Applied,
        /// It has all of it, and runs with some only after its next boot.
        RebootPending,
        /// Somebody else has changed an entry.
        Conflict,
        /// Something else comes first.
        Waiting,
        /// It was given it a moment ago.
        Sending,
        /// Talos did not take it.
        Refused,
        /// It is not well since.
        NotWell,
    }
}

words! {
    /// Reasons of a TalosMachine's `Ready`.
    MachineReadyReason {
        /// It answers, and its etcd member or Node is healthy.
        Healthy,
        /// Nobody approved it yet.
        NotApproved,
        /// It was rejected.
        Rejected,
        /// Its Talos API does not answer.
        NodeUnreachable,
        /// It answers, and its Node is not Ready, or Talos itself is not.
        NodeNotReady,
        /// It is in maintenance mode: no configuration yet.
        Maintenance,
        /// Another machine answers at its address.
        IdentityMismatch,
        /// Another TalosMachine, of whatever cluster, has recorded this machine.
        DuplicateMachine,
        /// It is healthy, and tells no hardware UUID: it cannot be removed until it has one.
        NoHardwareUUID,
        /// Talos reports another machine type than `spec.role`.
        RoleMismatch,
        /// Another machine of the cluster has this address or node name.
        DuplicateAddress,
        /// The Talos credentials cannot be used.
        CredentialsInvalid,
        /// Its etcd member is not healthy.
        EtcdUnhealthy,
        /// The TalosCluster is gone.
        ClusterMissing,
        /// A TalosCluster of that name, but another one.
        ClusterReplaced,
    }
}

words! {
    /// Reasons of `NodeReady`.
    NodeReadyReason {
        /// The Node is Ready.
        KubeletReady,
        /// The Node is not Ready, or does not exist.
        KubeletNotReady,
    }
}

words! {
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

words! {
    /// Reasons of a TalosCluster's `Transitioning`.
    TransitioningReason {
        /// An even number of approved control planes.
        EvenControlPlaneCount,
        /// An even number of etcd voters.
        EvenVoterCount,
        /// A learner or unstarted member is listed.
        LearnerPresent,
        /// Stable.
        StableControlPlaneCount,
    }
}

words! {
    /// Reasons of a TalosConfigPatch's `Ready`.
    PatchReason {
        /// Every machine that it is meant for runs with it.
        Applied,
        /// Some are still to be given it.
        Pending,
        /// All have it, and some run with it only after their next boot.
        RebootPending,
        /// Somebody else has changed what it sets.
        Conflict,
        /// Talos did not take it.
        Refused,
        /// What it says cannot be used: it was written while admission was not served.
        Unusable,
    }
}

words! {
    /// Reasons of a TalosCluster's `Healthy` and `Ready`.
    ClusterReason {
        /// Nothing to look at.
        AllHealthy,
        /// A listed member belongs to no machine.
        UnknownMember,
        /// A removal was broken off by force and left something behind.
        AbandonedRemoval,
        /// Another TalosCluster reports the same etcd cluster.
        DuplicateCluster,
        /// etcd is not healthy.
        EtcdUnhealthy,
        /// No member list with a leader could be had.
        EtcdUnreachable,
        /// No node has reported a leader for five minutes: restore, do not remove.
        QuorumLost,
        /// The Talos credentials, or the kubeconfig of a cluster elsewhere, cannot be used.
        CredentialsInvalid,
        /// Teardown with `Reset` would reset the agent's own cluster.
        OwnCluster,
        /// Whose cluster it is cannot be told: its Kubernetes API, or the agent's, does not answer.
        KubernetesUnreachable,
        /// It is being deleted without consent to that: nothing is done.
        Held,
        /// The cluster is being deleted.
        TearingDown,
        /// No machine is approved yet.
        NoMachines,
        /// A machine was let go un-wiped and is seen again.
        NotWipedSeenAgain,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_read_back() {
        for step in RemovalStep::ALL {
            assert_eq!(RemovalStep::parse(step.as_str()), Some(*step));
        }
        assert!(RemovalStep::Drain < RemovalStep::LeaveEtcd);
    }
}
