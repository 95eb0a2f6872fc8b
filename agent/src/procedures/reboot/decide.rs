//! Decides the next step of a reboot or shutdown. No I/O.

#![allow(missing_docs, reason = "public only for the model checker")]

use std::time::Duration;

use ichor_api::conditions::{BlockedReason, IntentStep};
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase;
use ichor_api::reason::Reason;
use ichor_rules::Check;
use ichor_talos::Stage;

pub use super::install::decide::InstallFact;
use super::install::decide::{self as install, Evidence, InstallStep};
use crate::engine::rollout::BootOutcome;
use crate::probe::facts::{Answer, DrainFact, IntentFacts};
use crate::runtime::time::minutes;

/// What responds at the machine's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    /// The recorded machine, with the recorded installation.
    Machine(Box<Answer>),
    /// A different machine, or the recorded machine without its configuration.
    Other(String),
    /// The address is unreachable.
    Silent(String),
    /// The credentials are rejected or missing.
    Refuses(String),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    #[error("etcd's members cannot be listed")]
    NoList,
    #[error("{0}")]
    Unhealthy(String),
    #[error("the machine is not in etcd's member list")]
    NotListed,
}

/// The state of the DaemonSets that had a Ready pod on the machine before its reboot, from the most
/// to the least severe.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DaemonSetFact {
    Failed(String),
    Starting(String),
    /// A pod has not recovered in time, which only deserves a warning.
    Excused(String),
    Ready,
}

/// The facts for one decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub machine: String,
    /// Whether the machine is powered off instead of rebooted.
    pub shutdown: bool,
    /// Why the operation can never succeed.
    pub impossible: Option<String>,
    /// Whether the operation is being deleted.
    pub cancelled: bool,
    /// Whether the operation is waiting for a user to resume it.
    pub paused: bool,
    /// Whether the machine may be cordoned: a rollout first records it as in flight.
    pub started: bool,
    /// Why the rollout continues without the machine.
    pub skip: Option<String>,
    /// Why the rollout takes the machine's slot back.
    pub gives_way: Option<String>,
    pub lock_held: bool,
    pub seen: Seen,
    /// Whether the Node is Ready; `None` if unknown.
    pub node_ready: Option<bool>,
    /// The health of the machine's etcd member, if it should have one.
    pub member: Result<(), MemberError>,
    /// Why a rebooted control plane's static pods have not recovered, if they have not.
    pub static_pods: Option<String>,
    /// Whether the machine was healthy after its reboot, so that only its DaemonSets are awaited.
    pub recovered: bool,
    pub daemon_sets: DaemonSetFact,
    /// Whether a configuration trial is in progress on the machine.
    pub tries: bool,
    /// Why the reboot waits for configuration changes to be staged, if it does.
    pub staging: Option<String>,
    /// Why an operation on one machine waits for replicated storage, if it does.
    pub storage: Option<Obstacle>,
    /// Whether the configuration changes that the machine booted with have proved healthy.
    pub boot: BootOutcome,
    pub install: InstallFact,
    /// The results of the rules, in order.
    pub checks: Vec<Check>,
    /// The machine's unsettled intent, and whether it belongs to this operation.
    pub intent: Option<(IntentFacts, bool)>,
    /// The ID of the boot that the call ended.
    pub left_boot: Option<String>,
    /// Whether the Node was drained under this lock.
    pub drained: bool,
    pub drain: DrainFact,
    /// The work that a blocked drain yields the lock to.
    pub rival: Option<String>,
    pub forfeit_tried: bool,
    /// How long a rule or the drain has blocked the operation.
    pub waited: Duration,
    /// The time since the call took effect.
    pub away: Duration,
    pub limits: Limits,
}

/// How long the operation waits before it pauses or fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// For the operation to start.
    pub begin: Duration,
    /// For the machine to shut down.
    pub leave_boot: Duration,
    /// For the machine to come back.
    pub come_back: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Release the lock, uncordon the Node and retry later.
    Blocked(BlockedReason, String),
    /// Like `Blocked`, but only a resume continues.
    Pause(Obstacle),
    Paused,
    /// Wait without the lock, which the configuration procedure needs to stage changes.
    AwaitStaging(String),
    AwaitStorage(Obstacle),
    AcquireLock,
    /// Take a slot in the rollout.
    Start,
    /// Finish without rebooting the machine, or without waiting for it.
    Skip(String),
    Drain,
    Install(InstallStep),
    /// Ask the machine to give up etcd leadership.
    Forfeit,
    /// Send the reboot or shutdown.
    Send,
    /// Record that the call took effect, then clear its intent.
    Left {
        /// The ID of the boot that the call ended.
        boot_id: String,
    },
    /// Clear the intent of a call that had no effect. The text is for the log.
    WithdrawIntent(&'static str),
    /// Wait with the lock held.
    Wait(String),
    /// Uncordon the Node and wait with the lock held. Workloads use any API server, so they can
    /// start while the control plane's static pods do.
    AwaitStaticPods(String),
    /// Uncordon the Node and wait without the lock. In a rollout, the machine keeps its slot.
    AwaitDaemonSets(String),
    /// Uncordon the Node of a machine that lacks only DaemonSet pods, and stay paused.
    UncordonWhilePaused,
    /// Release the lock and finish.
    End {
        /// `Complete` or `Failed`.
        phase: OperationPhase,
        uncordon: bool,
        message: String,
    },
}

fn blocked(reason: BlockedReason, message: impl Into<String>) -> Step {
    Step::Blocked(reason, message.into())
}

fn pause(reason: impl Into<Reason>, message: impl Into<String>) -> Step {
    Step::Pause(Obstacle::new(reason, message))
}

fn end(phase: OperationPhase, message: impl Into<String>) -> Step {
    Step::End {
        phase,
        uncordon: true,
        message: message.into(),
    }
}

pub fn next(s: &Snapshot) -> Step {
    // Resolve an unsettled call first, because the rules depend on its outcome.
    if let Some((intent, true)) = &s.intent {
        return settle(s, intent);
    }
    if let Some(left) = &s.left_boot {
        return back(s, left);
    }
    if s.cancelled {
        return end(
            OperationPhase::Failed,
            "the operation was canceled before its request was sent",
        );
    }
    if let Some(message) = s.skip.clone() {
        return Step::Skip(message);
    }
    if let Some(why) = &s.impossible {
        return end(OperationPhase::Failed, why);
    }
    match &s.install {
        InstallFact::Failed(failure) if s.intent.is_none() => {
            return Step::Install(InstallStep::Pause(failure.clone()));
        }
        _ if s.paused => return Step::Paused,
        InstallFact::Booted(boot_id) if s.intent.is_none() => {
            return Step::Left {
                boot_id: boot_id.clone(),
            };
        }
        InstallFact::Unnecessary => {
            let message = format!(
                "{} was skipped, because it needs no installation",
                s.machine
            );
            return Step::Skip(message);
        }
        _ => {}
    }
    let step = begin(s);
    let disrupts = matches!(
        step,
        Step::Drain
            | Step::Forfeit
            | Step::Send
            | Step::Install(InstallStep::Pin | InstallStep::Install)
    );
    let (has_expired, limit) = (s.waited >= s.limits.begin, minutes(s.limits.begin));
    let expired = |cause: &str| format!("paused after being blocked for {limit}: {cause}");
    match step {
        Step::Install(InstallStep::Block(refusal)) if has_expired => {
            pause(refusal.reason, expired(&refusal.message))
        }
        Step::Blocked(reason, message) if has_expired && reason != BlockedReason::Yielded => {
            pause(reason, expired(&message))
        }
        // The limit was reached while no agent ran.
        _ if has_expired && !matches!(step, Step::Pause(_)) => pause(
            BlockedReason::Held,
            format!(
                "the request was blocked for more than {limit} and needs to be confirmed again"
            ),
        ),
        _ if disrupts && !s.lock_held => Step::AcquireLock,
        _ if disrupts && !s.started => Step::Start,
        step => step,
    }
}

fn begin(s: &Snapshot) -> Step {
    if let Some((intent, _)) = &s.intent {
        // The request is the staging that this reboot waits for.
        if let (IntentStep::Configure, Some(message)) = (intent.call, s.staging.clone()) {
            return Step::AwaitStaging(message);
        }
        return blocked(
            BlockedReason::OutcomeUnknown,
            "waiting to learn the outcome of another operation's request to this machine",
        );
    }
    let leads = match &s.seen {
        // Do not interrupt a reset or upgrade. A machine that is stuck booting may be rebooted.
        Seen::Machine(answer) if !answer.running && answer.stage != Stage::Booting.to_string() => {
            return blocked(
                BlockedReason::OtherMayLeave,
                format!(
                    "waiting for a Talos operation that is already running on the machine (stage {})",
                    answer.stage
                ),
            );
        }
        Seen::Machine(answer) => answer.leads,
        Seen::Other(why) => return blocked(BlockedReason::IdentityMismatch, why),
        Seen::Refuses(why) => return blocked(BlockedReason::CredentialsInvalid, why),
        Seen::Silent(why) => {
            return blocked(
                BlockedReason::NodeUnreachable,
                format!("cannot check the machine: {why}"),
            );
        }
    };
    if s.tries {
        return blocked(
            BlockedReason::OtherMayLeave,
            "waiting for a configuration trial on the machine to finish, which takes a few minutes",
        );
    }
    match &s.install {
        InstallFact::Blocked(refusal) => return Step::Install(InstallStep::Block(refusal.clone())),
        InstallFact::NeedsPull => return Step::Install(InstallStep::Pull),
        _ => {}
    }
    if let Some(check) = s.checks.iter().find(|check| !check.passes()) {
        let reason = check.reason().unwrap_or(BlockedReason::Held);
        return blocked(reason, check.to_string());
    }
    if let Some(wait) = s.storage.clone() {
        return Step::AwaitStorage(wait);
    }
    if let Some(rival) = s.rival.as_ref().filter(|_| !s.lock_held) {
        return blocked(
            BlockedReason::Yielded,
            format!("waiting for {rival}, which has priority"),
        );
    }
    if let Some(message) = s.staging.clone() {
        return Step::AwaitStaging(message);
    }
    match &s.drain {
        DrainFact::TimedOut { message } => return pause(BlockedReason::DrainFailed, message),
        DrainFact::Blocked { message } => {
            if s.waited >= s.limits.begin {
                return blocked(BlockedReason::DrainFailed, message);
            }
            if let Some(rival) = &s.rival {
                return blocked(
                    BlockedReason::Yielded,
                    format!("the drain is blocked, so {rival} runs first: {message}"),
                );
            }
        }
        DrainFact::Open => {}
    }
    if let Some(why) = &s.gives_way {
        return blocked(BlockedReason::Yielded, why);
    }
    if s.install == InstallFact::NeedsPins {
        Step::Install(InstallStep::Pin)
    } else if !s.drained {
        Step::Drain
    } else if s.install == InstallFact::NeedsInstall {
        Step::Install(InstallStep::Install)
    } else if leads && !s.forfeit_tried {
        Step::Forfeit
    } else {
        Step::Send
    }
}

/// Determines the outcome of an unsettled call.
fn settle(s: &Snapshot, intent: &IntentFacts) -> Step {
    if install::is_install_call(intent.call) {
        let evidence = match s.install {
            InstallFact::Sent(evidence) => evidence,
            _ => Evidence::Inconclusive,
        };
        return Step::Install(install::settle(intent, evidence));
    }
    if intent.never_sent {
        return Step::WithdrawIntent("the request was never sent");
    }
    let sent_to = intent.boot_id.clone().unwrap_or_default();
    let seen = match &s.seen {
        Seen::Machine(answer) => Some((answer.boot_id == sent_to, answer.running)),
        _ => None,
    };
    // The call can no longer be sent.
    let over = intent.settle_due && !intent.sender_may_live;
    if over && !intent.accepted && seen == Some((true, true)) {
        return Step::WithdrawIntent("the machine is still running after the request's deadline");
    }
    if intent.accepted || over || seen.is_some_and(|(same_boot, _)| !same_boot) {
        return Step::Left { boot_id: sent_to };
    }
    let message = "the request got no response; checking whether the machine acted on it, which can take a few minutes";
    Step::Wait(message.to_owned())
}

/// Checks whether the reboot or shutdown has finished. `left` is the boot that it should end.
fn back(s: &Snapshot, left: &str) -> Step {
    use OperationPhase::{Complete, Failed};
    let mut recovered = s.recovered;
    let mut accepts_pods = false;
    let missing = match &s.seen {
        Seen::Machine(answer) if answer.boot_id == left => {
            if answer.running && s.away >= s.limits.leave_boot {
                return end(
                    Failed,
                    "the request was sent, but the machine kept running. Check its log with talosctl dmesg, then repeat the command",
                );
            }
            // The etcd member counts until it stops, so keep the lock even after a cancellation.
            let hangs = if s.away >= s.limits.leave_boot {
                " and appears to be stuck. Power-cycle the machine"
            } else {
                ""
            };
            return Step::Wait(format!(
                "request sent; the machine is in the Talos stage {}{hangs}",
                answer.stage
            ));
        }
        _ if let InstallFact::Failed(failure) = &s.install => {
            return Step::Install(InstallStep::Pause(failure.clone()));
        }
        _ if s.install == InstallFact::Passed => return Step::Install(InstallStep::Requeue),
        _ if s.install == InstallFact::Returned => {
            return Step::Install(InstallStep::AcceptReturn);
        }
        _ if s.install == InstallFact::FellBack => {
            "the machine did not boot the installed image".to_owned()
        }
        // Ending releases the lock for the revert.
        _ if let BootOutcome::Failed(message) = &s.boot => {
            return Step::End {
                phase: Failed,
                uncordon: false,
                message: message.clone(),
            };
        }
        Seen::Machine(_) if s.shutdown => {
            return end(
                Complete,
                "the machine shut down and has been powered on again",
            );
        }
        Seen::Silent(_) if s.shutdown && s.node_ready == Some(false) => {
            return Step::End {
                phase: Complete,
                uncordon: false,
                message: "the machine is powered off. Ichor uncordons its Node when you power it on again".to_owned(),
            };
        }
        Seen::Machine(answer) if !answer.running => format!(
            "waiting for Talos to finish booting (stage {})",
            answer.progress()
        ),
        Seen::Machine(_) if s.node_ready != Some(true) => {
            "waiting for the Node to become Ready".to_owned()
        }
        Seen::Machine(_) => match &s.member {
            Ok(()) if let BootOutcome::Verifying(message) = &s.boot => message.clone(),
            Ok(()) if let InstallFact::Blocked(refusal) = &s.install => refusal.message.clone(),
            Ok(()) if let Some(why) = &s.static_pods => {
                accepts_pods = true;
                format!("waiting for the control plane's static pods: {why}")
            }
            Ok(()) => match &s.daemon_sets {
                DaemonSetFact::Ready => {
                    return end(Complete, "the machine has rebooted and is healthy");
                }
                DaemonSetFact::Excused(why) => {
                    return end(Complete, format!("the machine has rebooted, but {why}"));
                }
                DaemonSetFact::Starting(why) | DaemonSetFact::Failed(why) => {
                    recovered = true;
                    why.clone()
                }
            },
            Err(why) => format!("waiting for the machine's etcd member to become healthy: {why}"),
        },
        Seen::Silent(_) if s.shutdown => {
            "powering off; waiting for the Node to become NotReady".to_owned()
        }
        Seen::Silent(_) if s.away < s.limits.come_back => {
            "rebooting; waiting for the Talos API".to_owned()
        }
        Seen::Other(why) | Seen::Silent(why) | Seen::Refuses(why) => why.clone(),
    };
    if let Some(message) = s.skip.clone() {
        return Step::Skip(message);
    }
    if s.cancelled || s.impossible.is_some() {
        let why = s
            .impossible
            .as_deref()
            .unwrap_or("the operation was canceled");
        return end(
            Failed,
            format!("{why}; the request had already been sent to the machine"),
        );
    }
    if s.paused {
        return if recovered && !s.recovered {
            Step::UncordonWhilePaused
        } else {
            Step::Paused
        };
    }
    if recovered {
        // The machine may go down again meanwhile, for example for its rollback.
        return match s.daemon_sets.clone() {
            DaemonSetFact::Failed(message) => pause(Reason::DaemonSetNotReady, message),
            DaemonSetFact::Starting(message) => Step::AwaitDaemonSets(message),
            _ if s.away < s.limits.come_back => Step::AwaitDaemonSets(missing),
            _ => unhealthy(s, &missing),
        };
    }
    if s.away >= s.limits.come_back {
        return unhealthy(s, &missing);
    }
    if accepts_pods {
        return Step::AwaitStaticPods(missing);
    }
    Step::Wait(missing)
}

fn unhealthy(s: &Snapshot, missing: &str) -> Step {
    let reason = match s.seen {
        Seen::Other(_) => BlockedReason::IdentityMismatch,
        _ => BlockedReason::NodeUnreachable,
    };
    let cordon = if s.recovered {
        ""
    } else {
        ". A cordoned Node stays cordoned until the machine recovers"
    };
    // An upgrade restarts through the firmware, where a forgotten ISO halts the machine.
    let firmware = if matches!(s.seen, Seen::Silent(_) | Seen::Refuses(_)) && !s.shutdown {
        ". The firmware's boot order may put an ISO or PXE before the disk"
    } else {
        ""
    };
    let (machine, limit) = (&s.machine, minutes(s.limits.come_back));
    let message =
        format!("{machine} is not healthy {limit} after the request ({missing}){cordon}{firmware}");
    pause(reason, message)
}
