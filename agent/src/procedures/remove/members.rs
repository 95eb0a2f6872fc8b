//! Finds the etcd member of the machine that is being removed.

use ichor_api::conditions::BlockedReason;
use ichor_api::names;
use ichor_rules::etcd::{ListedMember, LiveEtcd, Members, Target, live_etcd};

use super::facts::{Snapshot, TargetFact, is_recorded, same_machine, same_node};
use super::step::{Step, blocked};

/// The member list, or a blocked step that explains why there is none.
pub(super) fn listed_members(s: &Snapshot) -> Result<&Members, Step> {
    match &s.etcd {
        Some(LiveEtcd::Listed(members)) => Ok(members),
        Some(no_list @ LiveEtcd::NoList { .. }) => {
            let target = Target {
                machine: &s.machine.name,
                member_id: None,
                unhealthy_long: false,
            };
            let check = live_etcd(no_list, target, 0);
            Err(blocked(
                check.reason().unwrap_or(BlockedReason::EtcdUnreachable),
                check.to_string(),
            ))
        }
        None => Err(blocked(
            BlockedReason::EtcdUnreachable,
            "cannot query etcd because the Talos credentials are unusable. Put a valid talosconfig in the Secret named by spec.talos.credentialsSecretRef",
        )),
    }
}

/// Finds the target's member by recorded ID, name or peer address. An ID that another machine also
/// claims is tried last, because it could hide the real member.
pub(super) fn own_member<'m>(s: &Snapshot, members: &'m Members) -> Option<&'m ListedMember> {
    let by_id = s.machine.member_id().and_then(|id| members.by_id(id));
    let mut alike = members
        .all
        .iter()
        .filter(|m| looks_like_target(s, &m.listed));
    let own = by_id.filter(|m| is_own(s, members, &m.listed));
    own.or_else(|| alike.next()).or(by_id).map(|m| &m.listed)
}

/// Whether `member` belongs only to the target: by an ID that no other machine claims, or by name
/// or peer address. A contested ID alone is not enough.
pub(super) fn is_own(s: &Snapshot, members: &Members, member: &ListedMember) -> bool {
    let owner = members.by_id(member.id).and_then(|m| m.machine.as_deref());
    owner == Some(s.machine.name.as_str()) || (owner.is_none() && looks_like_target(s, member))
}

/// The other machine whose recorded ID matches `member`, if any.
pub(super) fn owned_by_another<'m>(
    s: &Snapshot,
    members: &'m Members,
    member: &ListedMember,
) -> Option<&'m str> {
    let owner = members.by_id(member.id)?.machine.as_deref()?;
    (owner != s.machine.name).then_some(owner)
}

/// Records the member ID that the target got while its removal was waiting, as in an etcd restore.
/// Until then, the member has no owner, which blocks the removal.
pub(super) fn new_member(s: &Snapshot) -> Option<Step> {
    let member_id = s.target.answer()?.member_id?;
    let member = listed_members(s).ok()?.by_id(member_id)?;
    let is_new = s.machine.member_id() != Some(member_id)
        && member.machine.is_none()
        && looks_like_target(s, &member.listed);
    is_new.then_some(Step::RejoinedAs { member_id })
}

/// Handles a member with the target's name or peer address but a different ID. If the recorded
/// machine and node confirm it, the target has rejoined. Otherwise, the member is left alone.
pub(super) fn joined_again(s: &Snapshot, members: &Members, member: &ListedMember) -> Step {
    let owner = owned_by_another(s, members, member);
    let its_machine = match &s.target {
        TargetFact::Answers(answer) => {
            same_machine(s, answer)
                && same_node(s, answer)
                && answer.member_id.is_none_or(|id| id == member.id)
        }
        // The wipe erased the node ID and left this member behind.
        TargetFact::Maintenance { hardware_uuid } => is_recorded(s, hardware_uuid.as_deref()),
        TargetFact::Silent { .. } | TargetFact::Credentials { .. } => false,
    };
    if its_machine && owner.is_none() {
        return Step::RejoinedAs {
            member_id: member.id,
        };
    }
    let recorded = s.machine.identity.etcd_member_id.as_deref();
    blocked(
        BlockedReason::IdentityMismatch,
        format!(
            "etcd member {member} has this machine's name or address, but not its recorded member ID ({}){}. \
             If the member runs on this machine, set the annotation {}: \"{}\" on the TalosMachine. \
             Otherwise, give the member a different name and address",
            recorded.unwrap_or("none"),
            owner
                .map(|owner| format!(", and is recorded for TalosMachine {owner}"))
                .unwrap_or_default(),
            names::ETCD_MEMBER_ID,
            names::format_etcd_id(member.id)
        ),
    )
}

/// Whether a member has the target's recorded name or one of its peer addresses.
pub(super) fn looks_like_target(s: &Snapshot, member: &ListedMember) -> bool {
    ichor_rules::owners::matches_identity(member, &s.machine.identity)
}
