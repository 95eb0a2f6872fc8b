//! Decides the next step of a removal. No I/O, so the model checker can call the same function.

use ichor_api::conditions::{BlockedReason, RemovalStep};
use ichor_api::names;
use ichor_rules::etcd::{ListedMember, LiveEtcd, Member, Members, Target, live_etcd};
use ichor_rules::unique::same_address;
use ichor_rules::{Rule, Verdict};

use super::facts::{
    Answer, Call, ClusterState, DrainFact, NodeFact, Snapshot, TargetFact, is_teardown,
    same_machine, same_node,
};
use super::identity::{another_machine, boot_id, identity, in_maintenance, owned, unidentified};
use super::members::{
    is_own, joined_again, listed_members, looks_like_target, new_member, own_member,
    owned_by_another,
};
use super::settle::{configured_again, settle, skip_reset_ignored};
use super::step::{LetGo, SKIP_WIPE, Step, blocked};
use crate::runtime::commands::talosctl;
use crate::runtime::time::minutes;

fn let_go(s: &Snapshot, why: LetGo) -> Step {
    let sent = s
        .intent
        .as_ref()
        .is_some_and(|intent| intent.call.is_removal() && !intent.never_sent);
    Step::LetGo {
        why,
        not_wiped: why != LetGo::NeverSeen
            && (sent || past_leave(s))
            && !s.machine.did(RemovalStep::Confirm),
    }
}

/// Decides what this pass does.
pub fn next(s: &Snapshot) -> Step {
    match s.governing {
        ClusterState::NamespaceTerminating => return let_go(s, LetGo::NamespaceTerminating),
        // Regardless of progress: without its cluster, the removal cannot act or query.
        ClusterState::Missing | ClusterState::Replaced { .. } => return without_cluster(s),
        ClusterState::TeardownOrphan { may_finish: false } => return let_go(s, LetGo::Orphaned),
        _ => {}
    }
    // Resolve an unsettled call first, because the rules depend on its outcome.
    if let Some(intent) = &s.intent {
        return settle(s, intent);
    }
    match s.governing {
        ClusterState::TeardownOrphan { .. } if !past_leave(s) => {
            return let_go(s, LetGo::Orphaned);
        }
        // Wait without the lock, which the workers need.
        ClusterState::TeardownReset { turn: false } => {
            return blocked(
                BlockedReason::Yielded,
                "the TalosCluster is being deleted; waiting for its workers to be reset first",
            );
        }
        _ => {}
    }
    let teardown = is_teardown(s);
    let can_refuse = !past_leave(s) && !teardown;
    if can_refuse && let Some(step) = taken_back_or_held(s) {
        return step;
    }
    if s.machine.identity.node_id.is_none() {
        return never_identified(s);
    }
    if s.machine.did(RemovalStep::Confirm) {
        return finish(s);
    }
    if let Some(step) = owned(s) {
        return if teardown {
            let_go(s, LetGo::NeverSeen)
        } else {
            step
        };
    }
    if s.machine.identity.hardware_uuid.is_none() {
        return unidentified(s);
    }
    if let TargetFact::Credentials { why } = &s.target {
        let others_accept = matches!(&s.etcd, Some(LiveEtcd::Listed(_)));
        return blocked(
            BlockedReason::CredentialsInvalid,
            if others_accept {
                format!(
                    "the machine at spec.address rejects the Talos credentials that the control planes accept, so it belongs to another cluster: {why}. \
                     Correct spec.address"
                )
            } else {
                format!(
                    "the Talos credentials are unusable: {why}. Put a valid talosconfig in the Secret named by spec.talos.credentialsSecretRef"
                )
            },
        );
    }
    if !past_leave(s)
        && let Some(step) = identity(s)
    {
        return step;
    }
    if can_refuse {
        // Check the rules before locking, so that only a removal that would pass takes the lock.
        if let Some(step) = refused(s) {
            return new_member(s).unwrap_or(step);
        }
        if let DrainFact::TimedOut { message } = &s.drain {
            return blocked(BlockedReason::DrainFailed, message.clone());
        }
    }
    let step = if teardown {
        reset(s)
    } else if !s.machine.did(RemovalStep::Drain) {
        drain(s)
    } else if s.machine.is_control_plane() && !s.machine.did(RemovalStep::LeaveEtcd) {
        leave(s)
    } else {
        reset(s)
    };
    // A blocked step does not take the lock.
    match step {
        Step::Blocked { .. } => step,
        _ if !s.lock_held => Step::AcquireLock,
        _ => step,
    }
}

/// Whether the machine has left etcd or, for a worker, started its reset. After that, the removal
/// cannot be refused or canceled.
fn past_leave(s: &Snapshot) -> bool {
    s.machine.did(RemovalStep::LeaveEtcd) || s.machine.did(RemovalStep::Reset)
}

fn without_cluster(s: &Snapshot) -> Step {
    if s.machine.consent.cancel {
        return let_go(s, LetGo::Cancelled);
    }
    let cancel =
        "cancel the removal, which here deletes the TalosMachine but leaves the machine unchanged";
    match &s.governing {
        ClusterState::Replaced { uid } => blocked(
            BlockedReason::ClusterReplaced,
            format!(
                "the TalosCluster was recreated after this machine was adopted (new UID {uid}). If it is the same cluster, set the annotation {}. Otherwise, {cancel}",
                names::ADOPT_CLUSTER
            ),
        ),
        _ => blocked(
            BlockedReason::ClusterMissing,
            format!("the machine's TalosCluster does not exist. Recreate it, or {cancel}"),
        ),
    }
}

fn taken_back_or_held(s: &Snapshot) -> Option<Step> {
    let consent = &s.machine.consent;
    if consent.cancel {
        return Some(let_go(s, LetGo::Cancelled));
    }
    if !consent.allow_delete {
        return Some(blocked(
            BlockedReason::Held,
            format!(
                "the TalosMachine was deleted without the annotation {}: \"true\". Set the annotation to start the removal, or cancel the removal",
                names::ALLOW_DELETE
            ),
        ));
    }
    if let Some(hold) = &s.machine.hold
        && consent.continue_token.as_ref() != Some(hold)
    {
        return Some(blocked(
            BlockedReason::Held,
            format!(
                "the removal was blocked for {}, and continues only if it is confirmed again",
                minutes(s.limits.hold_after)
            ),
        ));
    }
    None
}

/// Handles a machine with no recorded identity, which is sent no calls. If it is unreachable, an
/// etcd member at its address is removed by ID. If it responds, it has another owner or has not
/// been probed yet, so the machine and its member keep running.
fn never_identified(s: &Snapshot) -> Step {
    if is_teardown(s) || !s.machine.is_control_plane() || s.target.answer().is_some() {
        return let_go(s, LetGo::NeverSeen);
    }
    // The cluster has no other machine, so a member list will never be available.
    if matches!(&s.etcd, Some(LiveEtcd::NoList { endpoints, .. }) if endpoints.is_empty()) {
        return let_go(s, LetGo::NeverSeen);
    }
    let members = match listed_members(s) {
        Ok(members) => members,
        Err(step) => return step,
    };
    let Some(member) = own_member(s, members)
        .filter(|member| s.owner.is_none() && owned_by_another(s, members, member).is_none())
    else {
        return let_go(s, LetGo::NeverSeen);
    };
    if members.by_id(member.id).is_some_and(Member::healthy_voter) {
        return blocked(
            BlockedReason::IdentityMismatch,
            format!(
                "etcd member {member} is healthy, but the Talos API at {} is unreachable. Correct spec.address, or cancel the removal",
                s.machine.address
            ),
        );
    }
    match refused(s) {
        Some(step) => step,
        None if !s.lock_held => Step::AcquireLock,
        None => Step::Send(Call::RemoveMember {
            member_id: member.id,
        }),
    }
}

/// Handles a machine in maintenance mode that Ichor did not reset and that is not at its last known
/// address. The hardware UUID is no proof, because any machine can claim it.
fn untold(s: &Snapshot, ran_at: &str) -> Step {
    if s.machine.consent.skip_reset {
        return SKIP_WIPE;
    }
    blocked(
        BlockedReason::IdentityMismatch,
        format!(
            "the machine at {} is in maintenance mode, but this TalosMachine last ran at {ran_at} and Ichor has not wiped it. \
             Correct spec.address. \
             If you wiped the machine yourself and its address changed, set the annotation {}=true",
            s.machine.address,
            names::SKIP_RESET
        ),
    )
}

/// The step for the first rule that fails.
fn refused(s: &Snapshot) -> Option<Step> {
    // Even if the rules pass now: the limit may have been reached while no agent ran.
    if s.waits
        .refused
        .is_some_and(|refused| refused >= s.limits.hold_after)
        && (s.machine.hold.is_none() || s.machine.hold == s.machine.consent.continue_token)
    {
        return Some(Step::BeginHold);
    }
    let check = s.checks.iter().find(|c| c.verdict != Verdict::Proceed)?;
    Some(Step::Blocked {
        reason: check.reason().unwrap_or(BlockedReason::Held),
        message: check.to_string(),
        undo_cordon: true,
    })
}

fn drain(s: &Snapshot) -> Step {
    if let (DrainFact::Blocked { message }, Some(waiter)) = (&s.drain, &s.urgent_waiter) {
        return Step::Blocked {
            reason: BlockedReason::Yielded,
            message: format!(
                "the drain is blocked, so {waiter} runs first and this removal restarts afterward: {message}"
            ),
            undo_cordon: true,
        };
    }
    match &s.node {
        NodeFact::Unknown { why } => blocked(BlockedReason::NodeUnknown, why.clone()),
        NodeFact::Missing { name } if !s.dead => match &s.target {
            TargetFact::Answers(answer) if answer.node_name.as_deref() == Some(name.as_str()) => {
                Step::Drain
            }
            TargetFact::Maintenance { .. } => Step::Drain,
            _ => blocked(
                BlockedReason::NodeUnknown,
                format!(
                    "Node {name} does not exist, and Talos does not confirm that Node name. Correct spec.nodeName, or power the machine off"
                ),
            ),
        },
        _ => Step::Drain,
    }
}

fn leave(s: &Snapshot) -> Step {
    let members = match listed_members(s) {
        Ok(members) => members,
        Err(step) => return step,
    };
    let Some(member) = own_member(s, members) else {
        return Step::LeaveConfirmed {
            boot_id: boot_id(s),
        };
    };
    if Some(member.id) != s.machine.member_id() {
        return joined_again(s, members, member);
    }
    let (member_id, recorded) = (member.id, &s.machine.identity);
    let belongs = looks_like_target(s, member)
        || (recorded.etcd_member_name.is_none() && recorded.etcd_peer_urls.is_empty());
    match &s.target {
        TargetFact::Answers(answer)
            if !s.machine.leave_by_id && answer.member_id == Some(member.id) =>
        {
            if answer.leads && !s.forfeit_tried {
                return Step::Forfeit;
            }
            Step::Send(Call::LeaveEtcd { member_id })
        }
        TargetFact::Silent { why } if !s.dead => blocked(
            BlockedReason::NodeUnreachable,
            format!(
                "the machine's Talos API is unreachable ({why}). \
                 Fix the connection, or power the machine off so that the removal continues after {}. Otherwise, cancel the removal",
                minutes(s.limits.dead_after)
            ),
        ),
        _ if belongs => Step::Send(Call::RemoveMember { member_id }),
        _ => blocked(
            BlockedReason::IdentityMismatch,
            format!(
                "etcd member {member} was not removed: it has this machine's recorded ID, but neither its name ({}) nor its address. \
                 Cancel the removal so that Ichor identifies the member again",
                recorded.etcd_member_name.as_deref().unwrap_or("none")
            ),
        ),
    }
}

fn reset(s: &Snapshot) -> Step {
    let teardown = is_teardown(s);
    if let TargetFact::Answers(answer) = &s.target
        && same_machine(s, answer)
        && !same_node(s, answer)
    {
        return configured_again(s, answer);
    }
    // If the target has a member, regardless of its role, return to the checks.
    if !teardown
        && let Some(LiveEtcd::Listed(members)) = &s.etcd
        && let Some(member) = own_member(s, members).filter(|m| !is_claimed_only(s, members, m))
    {
        let is_its = owned_by_another(s, members, member).is_none();
        if is_its && Some(member.id) == s.machine.member_id() {
            return Step::RejoinedAs {
                member_id: member.id,
            };
        }
        return joined_again(s, members, member);
    }
    match &s.target {
        TargetFact::Maintenance { hardware_uuid } => {
            let step = in_maintenance(s, hardware_uuid.as_deref());
            match (step, &s.machine.identity.address) {
                (Step::Wiped { .. }, Some(ran_at)) if !same_address(ran_at, &s.machine.address) => {
                    untold(s, ran_at)
                }
                (step, _) => step,
            }
        }
        TargetFact::Credentials { why } | TargetFact::Silent { why } => gone_or_waiting(s, why),
        TargetFact::Answers(answer) => {
            if !same_machine(s, answer) {
                return another_machine(s, Some(&answer.hardware_uuid));
            }
            if !teardown && s.machine.is_control_plane() {
                let members = match listed_members(s) {
                    Ok(members) => members,
                    Err(step) => return step,
                };
                // Unreachable machines also list no members. Only an etcd that waits to join has no data.
                if members.all.is_empty() && answer.etcd_service != "Preparing" {
                    return blocked(
                        BlockedReason::EtcdUnreachable,
                        format!(
                            "the machine was not wiped, because no control plane lists etcd's members and this one may have etcd data. To check: {}",
                            talosctl(&s.machine.address, "service etcd")
                        ),
                    );
                }
                let left_in = s.machine.leave_boot_id.as_ref();
                let rebooted = left_in.is_some_and(|boot| *boot != answer.boot_id);
                if rebooted && !etcd_cannot_start(answer) {
                    return blocked(
                        BlockedReason::Rejoining,
                        "the machine rebooted after leaving etcd and is about to rejoin. Ichor will take it out of etcd again and continue the removal",
                    );
                }
            }
            if answer.partitions.is_empty() {
                return blocked(
                    BlockedReason::NoPartitions,
                    format!(
                        "the machine reports no partition to wipe, so its disk may have failed (to check: {}). If so, power the machine off, wait {}, and set the annotation {}=true{}",
                        talosctl(&s.machine.address, "get volumestatus"),
                        minutes(s.limits.dead_after),
                        names::SKIP_RESET,
                        skip_reset_ignored(s)
                    ),
                );
            }
            // A control plane has left etcd by now, so no other rule is checked again.
            if let Some(check) = s.checks.iter().find(|c| c.rule == Rule::LocalData)
                && !check.passes()
            {
                return blocked(BlockedReason::LocalData, check.to_string());
            }
            Step::Send(Call::Reset {
                wipe: answer.partitions.clone(),
                reboot: !answer.platform_config,
            })
        }
    }
}

/// Whether `member` matches the target only by an ID that another machine also claims. Such a
/// mistaken annotation must not send a wiped machine back to the checks. A member that the recorded
/// machine itself reports still belongs to the target.
fn is_claimed_only(s: &Snapshot, members: &Members, member: &ListedMember) -> bool {
    let says_so = matches!(&s.target, TargetFact::Answers(answer)
        if same_machine(s, answer) && answer.member_id == Some(member.id));
    Some(member.id) == s.machine.member_id()
        && !is_own(s, members, member)
        && !looks_like_target(s, member)
        && !says_so
}

/// Whether a machine without a listed member can no longer join etcd in this boot. Talos joins
/// while preparing the service. A service that failed, or finished after the leave, is not prepared
/// again, and one that crash-loops was prepared already. (Its data names a removed member, so etcd
/// logs "permanently removed from the cluster" and exits.)
fn etcd_cannot_start(answer: &Answer) -> bool {
    matches!(answer.etcd_service.as_str(), "Failed" | "Finished") || answer.etcd_crash_loops
}

/// Handles a machine that is unreachable before its reset is sent.
fn gone_or_waiting(s: &Snapshot, why: &str) -> Step {
    if !s.dead {
        return blocked(
            BlockedReason::NodeUnreachable,
            format!(
                "the machine cannot be wiped because its Talos API is unreachable ({why}). \
                 The removal continues when the API is reachable. \
                 If the machine has failed, leave it powered off"
            ),
        );
    }
    if s.machine.consent.skip_reset {
        return SKIP_WIPE;
    }
    blocked(
        BlockedReason::SkipResetNeeded,
        format!(
            "the machine is down and has not been wiped, so it could return with its old data and keys. \
             Power it on so that Ichor can wipe it. To finish the removal without a wipe, set the annotation {}=true",
            names::SKIP_RESET
        ),
    )
}

/// The final check before the object is deleted. If the target rejoined, its member is removed.
fn finish(s: &Snapshot) -> Step {
    if s.machine.is_control_plane()
        && !matches!(
            s.governing,
            ClusterState::TeardownReset { .. } | ClusterState::TeardownOrphan { .. }
        )
    {
        let members = match listed_members(s) {
            Ok(members) => members,
            Err(step) => return step,
        };
        if let Some(etcd) = &s.etcd
            && let Some(member) = own_member(s, members)
            && is_own(s, members, member)
        {
            return last_leave(s, etcd, member.id);
        }
    }
    Step::Finish
}

/// Removes a member that the target created after its leave. It votes, so etcd is checked first.
fn last_leave(s: &Snapshot, etcd: &LiveEtcd, member_id: u64) -> Step {
    if let Some(step) = owned(s) {
        return step;
    }
    if s.machine.identity.hardware_uuid.is_none() {
        return unidentified(s);
    }
    let target = Target {
        machine: &s.machine.name,
        member_id: Some(member_id),
        unhealthy_long: false,
    };
    // The declared count was met when the machine first left.
    let check = live_etcd(etcd, target, 0);
    if !check.passes() {
        return blocked(
            check.reason().unwrap_or(BlockedReason::EtcdUnhealthy),
            check.to_string(),
        );
    }
    if !s.lock_held {
        return Step::AcquireLock;
    }
    Step::Send(Call::RemoveMember { member_id })
}
