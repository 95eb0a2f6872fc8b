//! Advice for unhealthy, unreachable and unknown etcd members.

use ichor_api::backup::S3Bucket;
use ichor_api::cluster::{AlarmKind, EtcdMemberStatus};
use ichor_api::conditions::{
    BlockedReason as Reason, ClusterReason, HEALTHY, JOINED, JOINING, MachineReadyReason as Ready,
    NotJoinedReason,
};
use ichor_api::{MachineRole, TalosMachine, names};
use ichor_rules::owners::{assigned_member_id, member_id_of};
use ichor_text::shell::Command;

use super::{Advice, Advisor, ichor, is_from_git, pending, talosctl};
use crate::Group;
use crate::objects::{member_of, name_of};
use crate::reachability::{self, cut_off_control_plane};

/// The control planes whose Talos API is unreachable.
pub fn silent<'a>(group: &Group<'a>) -> Vec<&'a str> {
    let is_silent = |m: &&TalosMachine| m.ready_reason() == Some(Ready::NodeUnreachable);
    let machines = group.control_planes().filter(is_silent);
    machines.map(|machine| name_of(&machine.metadata)).collect()
}

/// The command that previews a restore, from a backup's key or else from the surviving members.
pub fn restore_command(addresses: &[&str], backup: Option<(&S3Bucket, &str)>) -> Command {
    let nodes = if addresses.is_empty() {
        "CONTROL-PLANES".to_owned()
    } else {
        addresses.join(",")
    };
    let mut command = Command::new("kubectl ichor restore").flag("--nodes", nodes);
    if let Some((s3, key)) = backup {
        command = command.flag("--from", format_args!("s3://{}/{key}", s3.bucket));
        let ca = s3.ca.as_ref().map(|_| "CA-FILE");
        for (flag, value) in [
            ("--s3-endpoint", s3.endpoint.as_deref()),
            ("--s3-region", s3.region.as_deref()),
            ("--s3-ca", ca),
        ] {
            if let Some(value) = value {
                command = command.flag(flag, value);
            }
        }
        if s3.virtual_hosted_style {
            command = command.words("--s3-virtual-hosted");
        }
        command = command.words("--identity KEY-FILE");
    }
    command.words("--dry-run")
}

/// The command that defragments etcd. Do not append a namespace, because its `-n` means `--nodes`.
pub fn defrag_command(addresses: &[&str]) -> Command {
    Command::new("kubectl ichor defrag").flag("--nodes", addresses.join(","))
}

pub(super) fn has_left_etcd(machine: &TalosMachine) -> bool {
    let joined = machine.condition(JOINED);
    joined.is_some_and(|c| NotJoinedReason::of(c.reason) == Some(NotJoinedReason::MemberGone))
}

impl Advisor<'_> {
    pub(super) fn join(&self, machine: &TalosMachine) -> Advice {
        let name = name_of(&machine.metadata);
        let etcd = if has_left_etcd(machine) { " etcd" } else { "" };
        let text = format!("{name} is joining{etcd}. To watch the join:");
        self.run(text, ichor("status", name).words("-w"))
    }

    /// How a machine that etcd no longer lists becomes a member again.
    pub(super) fn rejoin(&self, machine: &TalosMachine) -> Advice {
        let name = name_of(&machine.metadata);
        if self.has_multiple_clusters() {
            self.multiple_clusters()
        } else if machine.ready_reason() == Some(Ready::StaleEtcdData) {
            self.stale_data(machine)
        } else if machine.is(JOINING) {
            self.join(machine)
        } else {
            Advice::direct(
                format!("{name} is no longer an etcd member. Reboot it to rejoin etcd:"),
                talosctl(&machine.spec.address, "reboot"),
            )
        }
    }

    fn member(&self, machine: &TalosMachine) -> Option<&EtcdMemberStatus> {
        member_of(machine, self.group.etcd()?)
    }

    /// Whether etcd still lists the member that `machine` had.
    pub(super) fn has_member(&self, machine: &TalosMachine) -> bool {
        machine.identity().etcd_member_id.is_some() && self.member(machine).is_some()
    }

    /// How a machine that responds gets a new etcd member in place of its dead one.
    pub(super) fn renew_member(&self, machine: &TalosMachine) -> Option<Advice> {
        let (name, address) = (name_of(&machine.metadata), &machine.spec.address);
        if machine.ready_reason()? == Ready::Maintenance {
            return Some(self.maintenance(machine));
        }
        // Only a member that responds has a known database, so its data is readable.
        let etcd = self.group.led_etcd()?;
        if etcd.alarms.is_empty()
            && member_of(machine, etcd)
                .is_some_and(|member| member.database.is_some() && !member.learner)
        {
            let text = format!(
                "etcd runs on {name}, but may be cut off from its peers. Check that port 2380 is open between the control planes, in both directions. To read its log:"
            );
            return Some(Advice::direct(text, talosctl(address, "logs etcd")));
        }
        self.group.cluster?.spec.talos.config_secret_ref.as_ref()?;
        let mut members = etcd.members.iter();
        let is_alone = etcd.voters >= 3
            && members.all(|member| member.healthy != (member.machine.as_deref() == Some(name)));
        (is_alone && self.has_member(machine) && machine.ready_reason()? == Ready::EtcdUnhealthy)
            .then(|| {
                let (fix, command) = if is_from_git(machine) {
                    (
                        "wipe the machine, which requires the RBAC verb override, and then approve it again",
                        "reset",
                    )
                } else {
                    ("wipe and reinstall the machine", "replace")
                };
                let text =
                    format!("{name} runs, but its etcd is unhealthy. If the data is damaged, {fix}:");
                let first = [super::inspect(machine)].into_iter().chain(self.undo_last_changes(machine));
                self.run(text, ichor(command, name).words("--queue")).after(first)
            })
    }

    /// Whether etcd has no leader and cannot elect one, so that no member can leave.
    pub(super) fn lacks_quorum(&self) -> bool {
        let healthy = self.group.cluster.and_then(|c| c.condition(HEALTHY));
        let lost = healthy.is_some_and(|c| c.reason == ClusterReason::QuorumLost);
        self.group.etcd().is_some_and(|etcd| {
            let silent = i32::try_from(silent(self.group).len()).unwrap_or(i32::MAX);
            etcd.voters > 0 && etcd.leader.is_none() && (lost || silent > (etcd.voters - 1) / 2)
        })
    }

    /// Whether `machine` once had an etcd member that the cluster no longer lists.
    pub(super) fn is_former_member(&self, machine: &TalosMachine) -> bool {
        let etcd = self.group.led_etcd();
        machine.identity().etcd_member_id.is_some()
            && etcd.is_some_and(|etcd| member_of(machine, etcd).is_none())
    }

    pub(super) fn is_down(&self, machine: &TalosMachine) -> bool {
        self.member(machine).is_some_and(|member| !member.healthy)
            || silent(self.group).contains(&name_of(&machine.metadata))
    }

    pub(super) fn control_plane_addresses(&self) -> Vec<&str> {
        let machines = self.group.control_planes();
        machines.map(|m| m.spec.address.as_str()).collect()
    }

    /// Suggests `repair` first, because it loses no data.
    fn repair_or_restore(&self, repair: Advice) -> Advice {
        let backup = self.group.cluster.and_then(|cluster| {
            let bucket = &cluster.spec.backup.as_ref()?.s3;
            Some((bucket, cluster.last_backup()?.key.as_str()))
        });
        let text =
            "If quorum cannot be regained, preview a restore. This also saves the surviving data:";
        let restore = restore_command(&self.control_plane_addresses(), backup);
        Advice::direct(text, restore).after([repair])
    }

    /// `target` is the machine to remove or reboot, which needs no repair.
    pub(super) fn etcd(&self, reason: Reason, target: Option<&str>) -> Advice {
        let (group, status) = (self.group, self.group.etcd());
        if self.has_multiple_clusters() {
            return self.multiple_clusters();
        }
        // Without a leader, the alarms are outdated, and none could be disarmed.
        let alarms = group.led_etcd().map_or(&[][..], |etcd| &etcd.alarms);
        if !alarms.is_empty() {
            if alarms.iter().all(|a| a.alarm == AlarmKind::NoSpace) {
                let members = group
                    .control_planes()
                    .filter(|m| ichor_rules::membership::may_be_member(m));
                let addresses: Vec<_> = members.map(|m| m.spec.address.as_str()).collect();
                return Advice::run(
                    "etcd is full. To free space and end the alarm, run this with your talosconfig:",
                    defrag_command(&addresses),
                    &self.reader.given.context,
                );
            }
            return Advice::note("Resolve the etcd alarm. The agent then continues automatically.");
        }
        if let Some(running) = cut_off_control_plane(group) {
            return reachability::advice(running, group, &self.here);
        }
        let mut down: Vec<&str> = match reason {
            Reason::EtcdUnhealthy => {
                let members = status.iter().flat_map(|etcd| &etcd.members);
                let sick = members.filter(|member| !member.healthy && !member.learner);
                sick.filter_map(|member| member.machine.as_deref())
                    .collect()
            }
            _ => silent(group),
        };
        down.retain(|name| Some(*name) != target);
        if reason != Reason::EtcdUnhealthy && silent(group).is_empty() {
            let repair = Advice::direct(
                "Every control plane is reachable. Find and fix the failed etcd services:",
                talosctl(&self.control_plane_addresses().join(","), "service etcd"),
            );
            return if reason == Reason::QuorumLost {
                self.repair_or_restore(repair)
            } else {
                repair
            };
        }
        if reason == Reason::EtcdUnhealthy
            && down.is_empty()
            && status.is_some_and(|etcd| etcd.voters == 2)
        {
            // The other voter is healthy, but has no quorum alone.
            return self.add(MachineRole::ControlPlane);
        }
        let repair = match down.as_slice() {
            [] => "Repair the unhealthy control planes".to_owned(),
            names => format!("Bring {} back online", names.join(" or ")),
        };
        match (reason, down.first()) {
            (Reason::EtcdUnhealthy, Some(first)) => self.unhealthy_member(first, &repair),
            (Reason::QuorumLost, _) => self.repair_or_restore(Advice::note(format!(
                "{repair}. Removing members does not restore quorum."
            ))),
            _ => Advice::note(format!("{repair}. The agent then continues automatically.")),
        }
    }

    /// What to do about the etcd member of the machine `name`, if `repair` fails.
    fn unhealthy_member(&self, name: &str, repair: &str) -> Advice {
        let machine = self.group.machine(name);
        if machine.is_some_and(TalosMachine::is_being_deleted) {
            return Advice::note(format!(
                "{repair}, or wait for the removal of {name} to finish."
            ));
        }
        if let Some(advice) = machine.and_then(|m| self.renew_member(m)) {
            return advice;
        }
        let (verb, command) = match pending(MachineRole::ControlPlane, self.group) {
            Some(new) => (
                "replace",
                ichor("replace", name).flag("--with", name_of(&new.metadata)),
            ),
            None => ("remove", ichor("remove", name).words("--queue")),
        };
        let text = format!("{repair}. If {name} has failed permanently, {verb} it:");
        self.run(text, command).after(machine.map(super::inspect))
    }

    /// If an annotation assigns a member to a second machine, neither counts as a voter.
    pub(super) fn claimed_twice(&self) -> Option<Advice> {
        let twin = |m: &TalosMachine| {
            let id = assigned_member_id(m)?;
            let mut others = self.group.machines.iter().copied();
            others.find(|other| {
                other.metadata.uid != m.metadata.uid && member_id_of(other) == Some(id)
            })
        };
        let mut assigned = self.group.machines.iter().copied();
        let (name, other) =
            assigned.find_map(|m| Some((name_of(&m.metadata), name_of(&twin(m)?.metadata))))?;
        Some(
            self.run(
                format!("An annotation on {name} claims the etcd member of {other}. Remove the annotation:"),
                Command::new("kubectl annotate tm")
                    .arg(name)
                    .arg(format_args!("{}-", names::ETCD_MEMBER_ID)),
            ),
        )
    }

    /// The last resort for an unhealthy etcd member that has no TalosMachine.
    pub(super) fn remove_unknown_member(&self) -> Option<Advice> {
        let members = &self.group.etcd()?.members;
        let gone = members.iter().find(|m| m.machine.is_none() && !m.healthy)?;
        let peer = members
            .iter()
            .filter(|m| m.healthy)
            .find_map(|m| self.group.machine(m.machine.as_ref()?))?;
        let text = format!(
            "Only if the machine of member {} is permanently gone:",
            gone.id
        );
        let remove = talosctl(&peer.spec.address, "etcd remove-member").arg(&gone.id);
        Some(Advice::direct(text, remove).risky())
    }

    pub(super) fn unknown_member(&self) -> Advice {
        if let Some(advice) = self.claimed_twice() {
            return advice;
        }
        let Some(machine) = pending(MachineRole::ControlPlane, self.group) else {
            return self
                .declare("Create a TalosMachine for the unknown etcd member")
                .or(self.remove_unknown_member());
        };
        let (mut advice, name) = (self.approve(machine), name_of(&machine.metadata));
        let check = format!("Check whether the etcd member belongs to {name}. ");
        advice.text.insert_str(0, &check);
        advice
    }
}
