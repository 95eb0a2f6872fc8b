//! Named points at which tests can kill the agent. Without the feature `failpoints`, [`hit`] does nothing.

/// All fail points, grouped by procedure. Those of a removal come first, in order.
pub const POINTS: &[&str] = &[
    "after-finalizer",
    "after-acquire",
    "after-cordon",
    "after-drain",
    "before-forfeit",
    "leave-after-intent",
    "leave-after-permit",
    "leave-after-call",
    "after-leave-confirmed",
    "reset-after-intent",
    "reset-after-permit",
    "reset-after-call",
    "reset-after-services-stopped",
    "after-wipe-seen",
    "after-node-deleted",
    "after-finalizer-cleared",
    "after-release",
    // Canceled removals.
    "taken-back-recorded",
    "taken-back-gone",
    "taken-back-created",
    // Reboots.
    "reboot-after-acquire",
    "reboot-after-cordon",
    "reboot-after-intent",
    "reboot-after-permit",
    "reboot-after-call",
    "reboot-after-left",
    "reboot-after-uncordon",
    // Kubernetes upgrades.
    "kubernetes-after-step",
    "kubernetes-after-start",
    "kubernetes-after-intent",
    "kubernetes-after-permit",
    "kubernetes-after-call",
    "kubernetes-after-settled",
    "kubernetes-after-manifests",
    // Of `ichor-agent restore`.
    "restore-after-rescue",
    "restore-after-plan",
    "restore-reset-after-intent",
    "restore-reset-after-call",
    "restore-after-wipe",
    "restore-after-upload",
    "restore-bootstrap-after-intent",
    "restore-bootstrap-after-call",
    "restore-after-confirm",
    // Talos upgrades, which also pass the points of a reboot.
    "install-pin-after-intent",
    "install-pin-after-permit",
    "install-pin-after-call",
    "install-after-intent",
    "install-after-permit",
    "install-after-call",
    "install-after-record",
    // Joins.
    "join-after-acquire",
    "join-after-intent",
    "join-after-permit",
    "join-after-call",
    "join-after-settled",
    // Configuration changes.
    "configure-after-intent",
    "configure-after-permit",
    "configure-after-call",
    "configure-after-record",
];

/// Aborts the process if `ICHOR_FAILPOINT` names this point.
#[cfg(feature = "failpoints")]
pub fn hit(point: &str) {
    debug_assert!(POINTS.contains(&point), "{point} is not listed in POINTS");
    if std::env::var("ICHOR_FAILPOINT").is_ok_and(|wanted| wanted == point) {
        tracing::warn!(point, "killed at a fail point");
        std::process::abort();
    }
}

/// Does nothing, because fail points are not compiled in.
#[cfg(not(feature = "failpoints"))]
pub fn hit(_point: &str) {}
