//! Determines the outcome of a removal's Talos call from the machine and etcd. No I/O.
//!
//! A machine that reboots after leaving etcd is reset only if it cannot rejoin: another control plane does not list it,
//! and its etcd service has failed, finished or is crash-looping. Talos tries to join only before that service first
//! starts in each boot.

use ichor_api::conditions::{BlockedReason, IntentStep, RemovalStep};
use ichor_api::names;

use super::facts::{
    Answer, IntentFacts, NodeFact, Snapshot, TargetFact, is_recorded, is_teardown, same_machine,
};
use super::identity::{another_machine, boot_id, in_maintenance};
use super::members::{joined_again, listed_members, own_member};
use super::step::{SKIP_WIPE, Step, blocked};

/// Determines the outcome of an unsettled call.
pub(super) fn settle(s: &Snapshot, intent: &IntentFacts) -> Step {
    if intent.never_sent {
        return withdraw(s, "the request was never sent");
    }
    match intent.call {
        IntentStep::LeaveEtcd | IntentStep::RemoveMember => settle_leave(s, intent),
        IntentStep::Reset => settle_reset(s, intent),
        // The removal inherited another operation's call, whose outcome does not affect it.
        _ if intent.settle_due && !intent.sender_may_live => {
            withdraw(s, "another operation's request has expired")
        }
        _ => blocked(
            BlockedReason::OutcomeUnknown,
            "waiting for another operation's request to this machine to take effect or expire",
        ),
    }
}

/// Clears the intent of a call that had no effect, without changing how the machine leaves etcd.
fn withdraw(s: &Snapshot, why: &str) -> Step {
    Step::WithdrawIntent {
        leave_by_id: s.machine.leave_by_id,
        why: why.into(),
    }
}

fn settle_leave(s: &Snapshot, intent: &IntentFacts) -> Step {
    let members = match listed_members(s) {
        Ok(members) => members,
        // etcd is being destroyed with the cluster and may never return a member list again.
        Err(_) if is_teardown(s) && intent.settle_due => {
            return Step::WithdrawIntent {
                leave_by_id: true,
                why: "the TalosCluster is being deleted and etcd is unavailable".into(),
            };
        }
        Err(step) => return step,
    };
    let id = intent.member_id.or_else(|| s.machine.member_id());
    let listed = id.is_some_and(|id| members.by_id(id).is_some());
    if !listed {
        // The ID is gone. A member with the same name or address may be the target rejoining.
        if let Some(member) = own_member(s, members) {
            return joined_again(s, members, member);
        }
        return Step::LeaveConfirmed {
            boot_id: intent.boot_id.clone().or_else(|| boot_id(s)),
        };
    }
    // A call to the target cannot outlive the boot that it was sent to. A removal by ID runs on
    // another control plane, so another pod's late call still takes effect after a reboot.
    let died_with_its_boot = intent.call == IntentStep::LeaveEtcd
        && match &s.target {
            TargetFact::Answers(answer) if same_machine(s, answer) => intent
                .boot_id
                .as_ref()
                .is_some_and(|boot| *boot != answer.boot_id),
            _ => false,
        };
    if intent.accepted && !intent.settle_due {
        return Step::Wait {
            step: RemovalStep::LeaveEtcd,
            message:
                "Talos accepted the request to leave etcd; waiting for the other control planes to confirm it"
                    .into(),
        };
    }
    if intent.settle_due && (!intent.sender_may_live || died_with_its_boot) {
        return Step::WithdrawIntent {
            leave_by_id: true,
            why: "the machine is still an etcd member after the request expired".into(),
        };
    }
    if intent.settle_due {
        return blocked(
            BlockedReason::OutcomeUnknown,
            format!(
                "another agent pod (UID in status.intent.instance) may still be removing the machine from etcd. \
                 The removal continues when the etcd member or that pod is gone{}",
                if intent.call == IntentStep::LeaveEtcd {
                    ", or the machine has rebooted"
                } else {
                    ""
                }
            ),
        );
    }
    blocked(
        BlockedReason::OutcomeUnknown,
        "the request to leave etcd got no response, and the machine is still a member. Ichor retries when the request has expired",
    )
}

fn settle_reset(s: &Snapshot, intent: &IntentFacts) -> Step {
    let step = match &s.target {
        TargetFact::Answers(answer) if same_machine(s, answer) => {
            return settle_answering(s, intent, answer);
        }
        TargetFact::Credentials { why } | TargetFact::Silent { why } => {
            return settle_silent(s, intent, why);
        }
        TargetFact::Maintenance { hardware_uuid } => {
            match in_maintenance(s, hardware_uuid.as_deref()) {
                // Kubernetes takes almost a minute to mark a Node as not Ready.
                Step::Blocked { message, .. }
                    if is_recorded(s, hardware_uuid.as_deref()) && !intent.settle_due =>
                {
                    return Step::Wait {
                        step: RemovalStep::Confirm,
                        message,
                    };
                }
                step => step,
            }
        }
        TargetFact::Answers(answer) => another_machine(s, Some(&answer.hardware_uuid)),
    };
    match step {
        // The recorded machine is not responding here, so `skip-reset` applies.
        Step::Blocked { .. } if s.machine.consent.skip_reset => SKIP_WIPE,
        step => step,
    }
}

fn settle_answering(s: &Snapshot, intent: &IntentFacts, answer: &Answer) -> Step {
    let same_node = intent.node_id.as_deref() == Some(answer.node_id.as_str());
    let same_boot = intent.boot_id.as_deref() == Some(answer.boot_id.as_str());
    if !same_node {
        return configured_again(s, answer);
    }
    if !same_boot {
        return withdraw(
            s,
            "the machine rebooted and was not wiped: the reset failed",
        );
    }
    if intent.locked {
        return withdraw(
            s,
            "Talos did not start the reset: another sequence is running",
        );
    }
    if answer.running
        && (intent.accepted || intent.settle_due)
        && s.waits
            .still_running
            .is_some_and(|d| d >= s.limits.reset_not_started)
    {
        if intent.sender_may_live {
            return blocked(
                BlockedReason::OutcomeUnknown,
                "another agent pod may still send the reset. The removal continues when that pod has restarted or is gone",
            );
        }
        return withdraw(s, "the machine kept running, so the reset did not start");
    }
    Step::Wait {
        step: RemovalStep::Confirm,
        message: format!(
            "the reset was sent; the machine is in the Talos stage {}{}",
            answer.stage,
            skip_reset_ignored(s)
        ),
    }
}

fn settle_silent(s: &Snapshot, intent: &IntentFacts, why: &str) -> Step {
    let silent = s.waits.silent.unwrap_or_default();
    let done_after = if intent.reboots {
        s.limits.wipe_wait
    } else {
        s.limits.power_off_wait
    };
    // Also check the Node, in case only the Talos API or the route to it is down.
    let node_down = matches!(
        s.node,
        NodeFact::Missing { .. } | NodeFact::Present { ready: false, .. }
    );
    if intent.seen_stopping && node_down && silent >= done_after {
        return Step::Wiped {
            confirmed: false,
            not_wiped: false,
        };
    }
    let stays_off = intent.seen_stopping && !intent.reboots;
    if !stays_off && silent < s.limits.power_off_wait {
        return Step::Wait {
            step: RemovalStep::Confirm,
            message: format!(
                "the reset was sent; waiting for the machine to come back in maintenance mode ({why})"
            ),
        };
    }
    if s.machine.consent.skip_reset && silent >= s.limits.power_off_wait {
        return SKIP_WIPE;
    }
    let moved = "If its address has changed, correct spec.address";
    let minutes = crate::runtime::time::minutes(done_after);
    blocked(
        BlockedReason::AwaitingWipe,
        if stays_off {
            format!(
                "the machine started its reset and will power off. The removal finishes when the machine has been unreachable for {minutes} and its Node is not Ready"
            )
        } else if intent.seen_stopping {
            format!(
                "the machine started its reset but has not come back at {}. {moved}. \
                 Otherwise, the removal finishes when the machine has been unreachable for {minutes} and its Node is not Ready",
                s.machine.address
            )
        } else {
            format!(
                "the machine has not come back at {} after its reset ({why}). \
                 If the machine is off, power it on. {moved}. \
                 To finish the removal without confirming the wipe, set the annotation {}=true",
                s.machine.address,
                names::SKIP_RESET
            )
        },
    )
}

/// A message suffix for a reachable machine: `skip-reset` applies only to unreachable ones.
pub(super) fn skip_reset_ignored(s: &Snapshot) -> String {
    if s.machine.consent.skip_reset {
        format!(
            ". The annotation {} is ignored while the machine is reachable",
            names::SKIP_RESET
        )
    } else {
        String::new()
    }
}

/// Handles the recorded machine accepting the cluster's credentials with a different node ID.
pub(super) fn configured_again(s: &Snapshot, answer: &Answer) -> Step {
    let members = listed_members(s).ok();
    let listed = members.and_then(|members| own_member(s, members));
    let needs_list = s.machine.is_control_plane() && !is_teardown(s);
    if s.machine.consent.accept_rejoin && listed.is_none() && (members.is_some() || !needs_list) {
        return Step::Wiped {
            confirmed: false,
            not_wiped: false,
        };
    }
    blocked(
        BlockedReason::Rejoined,
        format!(
            "the machine was wiped, but then rejoined this cluster (Talos node ID {}){}. \
             Reset it with talosctl. \
             To keep it for a new TalosMachine instead, make sure that it is not an etcd member, then set the annotation {}=true{}",
            answer.node_id,
            listed
                .map(|m| format!(" as etcd member {m}"))
                .unwrap_or_default(),
            names::ACCEPT_REJOIN,
            skip_reset_ignored(s)
        ),
    )
}
