//! Named points at which tests can kill the agent, and switches that only tests can set.

use std::sync::LazyLock;

/// The procedure that passes a fail point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Procedure {
    /// The adoption of a running machine.
    Adoption,
    /// The removal of a machine of either role.
    Removal,
    /// The additional steps in the removal of a control plane.
    EtcdLeave,
    /// The cancellation of a removal.
    CanceledRemoval,
    /// A reboot, also as part of a Talos upgrade.
    Reboot,
    /// A Kubernetes upgrade.
    KubernetesUpgrade,
    /// The command `ichor-agent restore`.
    Restore,
    /// The commands `ichor-agent defrag` and `ichor-agent rotate-ca`.
    Upkeep,
    /// The installation of a Talos image.
    Installation,
    /// The join of a new machine.
    Join,
    /// The removal of a dead etcd member before its machine joins again.
    MemberReplacement,
    /// A configuration change.
    Configuration,
    /// The handover of a virtual IP.
    Handover,
    /// The migration of stored objects.
    Migration,
}

/// All fail points, in the order in which their procedures pass them.
pub const POINTS: &[(Procedure, &str)] = &[
    (Procedure::Adoption, "after-finalizer"),
    (Procedure::Removal, "after-acquire"),
    (Procedure::Removal, "after-cordon"),
    (Procedure::Removal, "after-drain"),
    (Procedure::EtcdLeave, "before-forfeit"),
    (Procedure::EtcdLeave, "leave-after-intent"),
    (Procedure::EtcdLeave, "leave-after-permit"),
    (Procedure::EtcdLeave, "leave-after-call"),
    (Procedure::EtcdLeave, "after-leave-confirmed"),
    (Procedure::Removal, "reset-after-intent"),
    (Procedure::Removal, "reset-after-permit"),
    (Procedure::Removal, "reset-after-call"),
    (Procedure::Removal, "reset-after-services-stopped"),
    (Procedure::Removal, "after-wipe-seen"),
    (Procedure::Removal, "after-node-deleted"),
    (Procedure::Removal, "after-finalizer-cleared"),
    (Procedure::Removal, "after-release"),
    (Procedure::CanceledRemoval, "taken-back-recorded"),
    (Procedure::CanceledRemoval, "taken-back-gone"),
    (Procedure::CanceledRemoval, "taken-back-created"),
    (Procedure::Reboot, "reboot-after-acquire"),
    (Procedure::Reboot, "reboot-after-cordon"),
    (Procedure::Reboot, "reboot-after-intent"),
    (Procedure::Reboot, "reboot-after-permit"),
    (Procedure::Reboot, "reboot-after-call"),
    (Procedure::Reboot, "reboot-after-left"),
    (Procedure::Reboot, "reboot-after-uncordon"),
    (Procedure::KubernetesUpgrade, "kubernetes-after-step"),
    (Procedure::KubernetesUpgrade, "kubernetes-after-start"),
    (Procedure::KubernetesUpgrade, "kubernetes-after-intent"),
    (Procedure::KubernetesUpgrade, "kubernetes-after-permit"),
    (Procedure::KubernetesUpgrade, "kubernetes-after-call"),
    (Procedure::KubernetesUpgrade, "kubernetes-after-settled"),
    (Procedure::KubernetesUpgrade, "kubernetes-after-manifests"),
    (Procedure::Handover, "handover-after-intent"),
    (Procedure::Handover, "handover-after-permit"),
    (Procedure::Handover, "handover-after-call"),
    (Procedure::Handover, "handover-restore-after-intent"),
    (Procedure::Handover, "handover-restore-after-permit"),
    (Procedure::Handover, "handover-restore-after-call"),
    (Procedure::Handover, "handover-after-end"),
    (Procedure::Restore, "restore-after-rescue"),
    (Procedure::Restore, "restore-after-plan"),
    (Procedure::Restore, "restore-reset-after-intent"),
    (Procedure::Restore, "restore-reset-after-call"),
    (Procedure::Restore, "restore-after-wipe"),
    (Procedure::Restore, "restore-after-upload"),
    (Procedure::Restore, "restore-bootstrap-after-intent"),
    (Procedure::Restore, "restore-bootstrap-after-call"),
    (Procedure::Restore, "restore-after-confirm"),
    (Procedure::Upkeep, "defrag-after-call"),
    (Procedure::Upkeep, "rotate-after-plan"),
    (Procedure::Upkeep, "rotate-after-intent"),
    (Procedure::Upkeep, "rotate-after-call"),
    (Procedure::Installation, "install-pin-after-intent"),
    (Procedure::Installation, "install-pin-after-permit"),
    (Procedure::Installation, "install-pin-after-call"),
    (Procedure::Installation, "install-after-intent"),
    (Procedure::Installation, "install-after-permit"),
    (Procedure::Installation, "install-after-call"),
    (Procedure::Installation, "install-after-record"),
    (Procedure::Join, "join-after-acquire"),
    (Procedure::MemberReplacement, "member-after-intent"),
    (Procedure::MemberReplacement, "member-after-permit"),
    (Procedure::MemberReplacement, "member-after-call"),
    (Procedure::Join, "join-after-intent"),
    (Procedure::Join, "join-after-permit"),
    (Procedure::Join, "join-after-call"),
    (Procedure::Join, "join-after-settled"),
    (Procedure::Configuration, "configure-after-intent"),
    (Procedure::Configuration, "configure-after-permit"),
    (Procedure::Configuration, "configure-after-call"),
    (Procedure::Configuration, "configure-after-record"),
    (Procedure::Migration, "migration-after-patch"),
    (Procedure::Migration, "migration-after-machine"),
    (Procedure::Migration, "migration-before-marker"),
    (Procedure::Migration, "migration-after-marker"),
];

/// The names of the fail points of `procedures`, in order.
pub fn points(procedures: &[Procedure]) -> Vec<&'static str> {
    let selected = POINTS.iter().filter(|(of, _)| procedures.contains(of));
    selected.map(|(_, name)| *name).collect()
}

/// The names of all fail points.
pub fn names() -> Vec<&'static str> {
    POINTS.iter().map(|(_, name)| *name).collect()
}

/// The environment variable that makes a removal take every etcd member for healthy. One test sets
/// it, to show that quorum is lost without the rule.
pub const LIE_ABOUT_ETCD: &str = "ICHOR_LIE_ABOUT_ETCD";

/// Whether [`LIE_ABOUT_ETCD`] is in effect, which it never is in a release.
#[inline]
pub fn lies_about_etcd() -> bool {
    is_set(LIE_ABOUT_ETCD)
}

/// The environment variable that hides the newest tested Talos version from Ichor. That version then
/// stands in for a future release.
pub const HIDE_NEWEST_TALOS: &str = "ICHOR_HIDE_NEWEST_TALOS";

/// Whether [`HIDE_NEWEST_TALOS`] is in effect, which it never is in a release.
#[inline]
pub fn hides_newest_talos() -> bool {
    static HIDES: LazyLock<bool> = LazyLock::new(|| is_set(HIDE_NEWEST_TALOS));
    *HIDES
}

fn is_set(variable: &str) -> bool {
    // A release build of the whole workspace has the feature, because the tests enable it.
    cfg!(feature = "enabled") && env!("PROFILE") == "debug" && std::env::var_os(variable).is_some()
}

#[cfg(feature = "enabled")]
mod enabled;
#[cfg(feature = "enabled")]
pub use enabled::{hit, set_handler};

/// Does nothing, because fail points are not compiled in.
#[cfg(not(feature = "enabled"))]
pub fn hit(_point: &str) {}
