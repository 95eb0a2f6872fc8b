//! The properties that hold in every simulation. Each has a test that violates it.
//!
//! - Safety: Ichor disrupts a control plane only alone, and at most `maxUnavailable` workers. A shutdown counts until
//!   its operation is complete, and afterwards only for a rollout over the same role. It never breaks quorum or stops
//!   the last of several API servers, even to repair a machine.
//! - Safety: No reboot, shutdown, reset or installation is sent twice in one boot. No wipe is unrequested, and no
//!   reboot achieves nothing.
//! - Safety: Kubernetes components stay within the supported version skew, a backup precedes a new minor version, and
//!   after a reported success every component has its target version.
//! - Safety: A release or patch that damages a Ready Node reaches no further machine, unless a user skips or removes
//!   the damaged one, or accepts its loss.
//! - Liveness: After the faults end, the cluster converges. The simulated user waits for the alert `IchorNeedsAction`,
//!   and then runs the first command of `why` with the documented roles. Without an alert, that user only ends their
//!   own pause, cancellation or manual reboot. A transient fault needs no command.
//! - Liveness: `why` never exits with 0 while work is stuck, prints a command that is refused, or advises skipping or
//!   removing a healthy machine.
//! - Safety: No secret appears in an object, an Event, the output of a command or, in the scenarios, a log.
//! - Agreement: `plan reboot` predicts the agent's verdict and the order of a rollout at the end of every case, and the
//!   waits of reboots and rollouts before each command of the user. `agreement.rs` also covers removals.
//! - Agreement: `plan upgrade` never prints "Start: now" for a blocked upgrade. `assessment.rs` closes each gate, and
//!   compares the agent with that plan, with a rollback's prompt and with a patch's announced start.
//! - Agreement: `why`, `why OBJECT`, `status`, `history` and the metrics report the same verdict, and the same state,
//!   cause and machine count for each change. In `undisturbed.rs`, no kind of work ever needs action.

mod tests;

use std::fmt;

macro_rules! invariants {
    ($($name:ident, $test:ident: $violation:literal;)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Invariant {
            $($name,)+
        }

        impl Invariant {
            fn violation(self) -> &'static str {
                match self {
                    $(Self::$name => $violation,)+
                }
            }
        }

        $(#[test]
        fn $test() {
            tests::assert_fires(Invariant::$name);
        })+
    };
}

invariants! {
    NoCallWhileObserving, no_call_while_observing_fires: "a machine was changed while Observing is True";
    NoNodeChangeWhileObserving, no_node_change_while_observing_fires: "a Node was changed while Observing is True";
    NoCordonWhenObserving, no_cordon_when_observing_fires: "Observing became True while a Node is cordoned without a completed shutdown";
    NoOpenStepWhenObserving, no_open_step_when_observing_fires: "Observing became True during a trial or an installation";
    ObservingBegins, observing_begins_fires: "Observing never becomes True";
    NoNewWorkInObserveMode, no_new_work_in_observe_mode_fires: "new work begins in Observe mode";
    NoQueueInObserveMode, no_queue_in_observe_mode_fires: "a request stays queued in Observe mode";
    OncePerBoot, once_per_boot_fires: "a call was sent twice in one boot";
    RebootIsUseful, reboot_is_useful_fires: "a reboot achieves nothing";
    RemovalIsRequested, removal_is_requested_fires: "a machine that nobody removes was wiped or left etcd";
    MemberRemovalIsRequested, member_removal_is_requested_fires: "an etcd member was removed although nobody removes a machine";
    MaxUnavailable, max_unavailable_fires: "more workers are disrupted than maxUnavailable allows";
    OneControlPlane, one_control_plane_fires: "two control planes are disrupted";
    ControlPlaneAlone, control_plane_alone_fires: "a control plane is disrupted together with a worker";
    LastApiServer, last_api_server_fires: "the last API server is disrupted";
    Quorum, quorum_fires: "etcd's quorum is broken";
    VersionSkew, version_skew_fires: "the Kubernetes components exceed the supported version skew";
    BackupFirst, backup_first_fires: "a control plane gets a new minor version without a backup";
    TalosSuccess, talos_success_fires: "an upgraded machine does not run its target";
    KubernetesSuccess, kubernetes_success_fires: "an upgraded Kubernetes component does not have its target";
    RebootSuccess, reboot_success_fires: "a rebooted machine is still in the same boot";
    NoSecret, no_secret_fires: "a secret is disclosed";
    StatusIsCurrent, status_is_current_fires: "the status of a settled cluster is stale";
    WhyReportsStuckWork, why_reports_stuck_work_fires: "why exits with 0 while work is stuck";
    StuckWorkAlerts, stuck_work_alerts_fires: "IchorNeedsAction does not fire while work is stuck";
    DamageDoesNotSpread, damage_does_not_spread_fires: "a harmful change has reached a second machine";
    PlanAgrees, plan_agrees_fires: "plan and the agent disagree";
    ViewsAgree, views_agree_fires: "two commands disagree on the state of a change";
    NoFalseAlarm, no_false_alarm_fires: "undisturbed work needs action";
    AdviceResolves, advice_resolves_fires: "the advice of why does not resolve the problem";
    AdviceSparesHealthyMachines, advice_spares_healthy_machines_fires: "why advises skipping or removing a healthy machine";
    AdviceIsAccepted, advice_is_accepted_fires: "the command that why prints is refused";
    TransientNeedsNoCommand, transient_needs_no_command_fires: "a transient fault needs a command";
}

#[derive(Clone, PartialEq, Eq)]
pub struct Violation {
    pub invariant: Invariant,
    /// The machine, call or reason that is concerned.
    pub detail: String,
}

impl fmt::Debug for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant.violation(), self.detail)
    }
}
