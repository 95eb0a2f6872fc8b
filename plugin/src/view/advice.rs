//! What a person can do about what stands still, and the one command for it.

use ichor_api::cluster::DeletionPolicy;
use ichor_api::common::find_condition;
use ichor_api::conditions::{
    BlockedReason as Reason, ClusterReason, ConfigurationReason, HEALTHY, JOINED, JOINING,
    MachineReadyReason as Ready, NotJoinedReason, READY, TransitioningReason,
};
use ichor_api::machine::DrainPodStatus;
use ichor_api::operation::OperationPhase;
use ichor_api::{ConditionStatus, MachineRole, TalosCluster, TalosMachine, TalosOperation, names};
use ichor_rules::owners::{assigned_member_id, member_id_of};

use crate::format::{Format, quoted};
use crate::resources::{name_of, node_of};
use crate::view::reachability::{self, cut_off_control_plane, is_cut_off};
use crate::view::status::{Group, member_of};
use crate::view::trouble::{MISSING, Subject, Trouble};

/// How to undo a patch while the webhook is unavailable.
pub const EDIT_THE_PATCH: &str = "Kubelet, control plane and network patches roll back automatically within minutes. If another TalosConfigPatch caused this, correct it with kubectl edit tcp, or in Git. While the webhook is unavailable, nobody can delete a patch, but GitOps accounts and users with the override verb can still edit it";

/// What to do, or what is waited for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    /// In a sentence.
    pub text: String,
    /// The command that does it; without one it goes on by itself, or a person acts elsewhere.
    pub command: Option<String>,
}

impl Advice {
    fn wait(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            command: None,
        }
    }

    /// What to run, and why.
    pub fn run(text: impl Into<String>, command: String) -> Self {
        Self {
            text: text.into(),
            command: Some(command),
        }
    }

    /// The sentence, and the command on a line of its own.
    pub fn lines(self) -> impl Iterator<Item = String> {
        let command = self.command.map(|command| format!("  {command}"));
        std::iter::once(self.text).chain(command)
    }
}

impl std::fmt::Display for Advice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)?;
        match &self.command {
            Some(command) => write!(f, " {command}"),
            None => Ok(()),
        }
    }
}

/// What to do about `matter`.
pub fn of(matter: &Trouble<'_>, group: &Group<'_>, format: &Format) -> Advice {
    let here = format.given.at(group.namespace);
    let forget = |what: &str| {
        let key = names::FORGET;
        format!(
            "kubectl annotate tcl {} {key}={} --overwrite{here}",
            group.name,
            quoted(what)
        )
    };
    match matter.subject {
        Subject::Cluster => match ClusterReason::parse(&matter.on.reason) {
            Some(reason) => cluster(reason, group, format),
            None if matter.on.reason == MISSING => add(MachineRole::ControlPlane, group, &here),
            None if TransitioningReason::parse(&matter.on.reason).is_some() => {
                if pending(MachineRole::ControlPlane, group).is_some() {
                    return add(MachineRole::ControlPlane, group, &here);
                }
                Advice::wait(
                    "Removals and reboots of workers wait until all control planes vote and their number is odd.",
                )
            }
            None => Advice::wait("It goes on by itself."),
        },
        Subject::Machine(machine) if machine.is_being_deleted() => removal(machine, group, format),
        Subject::Machine(machine) => ready(machine, group, format),
        Subject::ControlPlane(machine) => control_plane_pods(machine, format),
        Subject::Configuration(_) => configuration(&matter.on.reason, &here),
        Subject::Operation(done) => operation(done, matter, group, &here),
        Subject::NotWiped(entry) if entry.seen_again_at.is_none() => Advice::run(
            "If it comes back, it is named here with the command that wipes it. If it is destroyed, take it off the record:",
            forget(&entry.hardware_uuid),
        ),
        Subject::NotWiped(entry) => Advice::run("Wipe it:", wipe(&entry.address)),
        Subject::Abandoned(entry) => match &entry.address {
            Some(address) => Advice::run(
                "If it is no member of etcd any more, wipe it:",
                wipe(address),
            ),
            None => Advice::run(
                "When it is out of the cluster and wiped, take it off the record:",
                forget(entry.hardware_uuid.as_deref().unwrap_or(&entry.uid)),
            ),
        },
    }
}

/// What to do about control plane pods that are not ready.
fn control_plane_pods(machine: &TalosMachine, format: &Format) -> Advice {
    let node = node_of(machine).unwrap_or_default();
    Advice::run(
        "These pods can take two minutes to start. To see their state:",
        format!(
            "kubectl get pods -n kube-system -l tier=control-plane --field-selector spec.nodeName={node}{}",
            format.given.flags()
        ),
    )
}

/// What to do where a machine does not run with what its patches say.
fn configuration(reason: &str, here: &str) -> Advice {
    match ConfigurationReason::parse(reason) {
        Some(ConfigurationReason::RebootPending) => Advice::run(
            "To reboot all that wait for it, one after the other:",
            format!("kubectl ichor reboot --pending{here}"),
        ),
        Some(ConfigurationReason::Conflict) => Advice::run(
            "Drop it from the patch, or overwrite theirs. To see both:",
            format!("kubectl ichor config diff{here}"),
        ),
        Some(ConfigurationReason::Refused | ConfigurationReason::NotWell) => Advice::run(
            "Change or delete the patch. To see all of them:",
            format!("kubectl get tcp{here}"),
        ),
        _ => Advice::wait("It goes on by itself."),
    }
}

/// What to do about a reboot, or about a machine that was powered off.
fn operation(
    operation: &TalosOperation,
    matter: &Trouble<'_>,
    group: &Group<'_>,
    here: &str,
) -> Advice {
    let name = name_of(&operation.metadata);
    let control_planes = group
        .machines
        .iter()
        .filter(|m| m.is_control_plane() && m.spec.approved);
    let needs_override = control_planes.count() == 1
        && matter.on.reason == Reason::EtcdUnhealthy.as_str()
        && operation.current().is_some_and(|node| !node.is_override());
    match operation.phase() {
        _ if needs_override => Advice::run(
            "The only control plane requires --override. Cancel this operation, then repeat the command with that flag:",
            format!("kubectl delete talosoperation {name}{here}"),
        ),
        OperationPhase::Complete => Advice::wait("Power it on to have it back."),
        OperationPhase::Paused => Advice::run(
            "When that is mended, let it go on:",
            format!("kubectl ichor resume {name}{here}"),
        ),
        _ if matter.on.reason == Reason::DrainFailed.as_str() => Advice::run(
            "It is tried again by itself. See what keeps the pods, and what lets them go:",
            format!("kubectl ichor plan reboot {}{here}", matter.on.name),
        ),
        _ => {
            let begins = if matter.wants_somebody() {
                "It is tried again by itself"
            } else {
                "It goes on by itself"
            };
            Advice::run(
                format!("{begins}. To take it back:"),
                format!("kubectl delete talosoperation {name}{here}"),
            )
        }
    }
}

/// Wipes the machine at `address` as a removal does, and no other.
fn wipe(address: &str) -> String {
    format!(
        "talosctl -n {address} reset --graceful=false --reboot --system-labels-to-wipe STATE,EPHEMERAL"
    )
}

/// What to do about the removal of `machine`.
pub fn removal(machine: &TalosMachine, group: &Group<'_>, format: &Format) -> Advice {
    let name = name_of(&machine.metadata);
    let here = format.given.at(group.namespace);
    if machine.kept_by_others().is_some() {
        return Advice::run(
            "If the program that set it is gone, take it off:",
            format!(
                "kubectl patch tm {name} --type merge -p '{{\"metadata\":{{\"finalizers\":null}}}}'{here}"
            ),
        );
    }
    let Some(condition) = machine.condition(ichor_api::conditions::REMOVAL) else {
        return Advice::run(
            "Wait a moment. If nothing follows, see whether the agent runs:",
            format!("kubectl ichor doctor{here}"),
        );
    };
    match Reason::parse(&condition.reason) {
        Some(reason) => standstill(reason, machine, group, format),
        None if machine.is_past_return() => {
            Advice::wait("It goes on by itself, and can no longer be taken back.")
        }
        None => Advice::run(
            "It goes on by itself. To take it back:",
            format!("kubectl ichor remove {name} --cancel{here}"),
        ),
    }
}

/// What to do where a removal of `machine` stands still for `reason`, or would.
pub fn standstill(
    reason: Reason,
    machine: &TalosMachine,
    group: &Group<'_>,
    format: &Format,
) -> Advice {
    let name = name_of(&machine.metadata);
    let here = format.given.at(group.namespace);
    let annotate = |key: &str| format!("kubectl annotate tm {name} {key}=true{here}");
    // Whatever else it may have to wait for.
    let go_on = format!("kubectl ichor remove {name} --wait{here}");
    let cancel = format!("kubectl ichor remove {name} --cancel{here}");
    if machine.is_control_plane() && lacks_quorum(group) {
        return etcd(Reason::QuorumLost, None, group, &here);
    }
    if reason == Reason::BelowDeclaredCount
        && let Some(when) = counts_as_dead(machine, format)
    {
        return Advice::wait(when);
    }
    match reason {
        Reason::ClusterLockHeld => Advice::wait("It goes on by itself when the lock is free."),
        Reason::Yielded => {
            Advice::wait("It starts again by itself when the more urgent removal is done.")
        }
        Reason::LearnerPresent => {
            Advice::wait("It goes on by itself when the joining member has a vote.")
        }
        Reason::OtherMayLeave => Advice::wait(
            "If nobody is at work on the machine that is named, uncordon it. This goes on by itself then.",
        ),
        Reason::Rejoining => {
            Advice::wait("It rebooted, joins etcd again, and then leaves once more by itself.")
        }
        Reason::LeaveFailed | Reason::ResetFailed | Reason::ReadsTooSlow => {
            Advice::wait("It is tried again by itself, every half minute.")
        }
        Reason::OutcomeUnknown => {
            Advice::wait("The agent finds out by itself what became of the call, within minutes.")
        }
        Reason::ClusterTransitioning
        | Reason::LastControlPlane
        | Reason::QuorumWouldBreak
        | Reason::BelowDeclaredCount => claimed_twice(group, &here)
            .unwrap_or_else(|| another(MachineRole::ControlPlane, machine, group, &here)),
        Reason::LastWorker => match pending(MachineRole::Worker, group) {
            Some(_) => another(MachineRole::Worker, machine, group, &here),
            None => Advice::run(
                "Join another worker. Or waive the rule, if you hold the verb override:",
                annotate(names::ALLOW_LAST_WORKER),
            ),
        },
        Reason::EtcdUnhealthy | Reason::EtcdUnreachable | Reason::QuorumLost => {
            etcd(reason, Some(name), group, &here)
        }
        Reason::UnknownMember => unknown_member(group, &here),
        Reason::LocalData => {
            Advice::run("Save the data that is named, then accept its loss:", go_on)
        }
        Reason::DrainFailed => Advice::run(
            "See what frees the pods that are named:",
            format!("kubectl ichor why {name}{here}"),
        ),
        Reason::IdentityMismatch => Advice::run(
            "Correct spec.address, or what else is named:",
            format!("kubectl edit tm {name}{here}"),
        ),
        Reason::DuplicateMachine | Reason::RoleMismatch => Advice::run(
            "Take the removal back. This TalosMachine goes then, and the machine stays as it is:",
            cancel,
        ),
        Reason::NodeUnknown => {
            Advice::run("Take the removal back, and correct spec.nodeName:", cancel)
        }
        Reason::Reinstalled => Advice::run(
            "Take the removal back. The machine is looked at again then, and can be removed:",
            cancel,
        ),
        Reason::NoHardwareUUID if is_container(machine) => remove_container(machine, &here),
        Reason::NoHardwareUUID => Advice::run(
            "Give it a hardware UUID; the removal goes on by itself then:",
            new_uuid(machine),
        ),
        Reason::CredentialsInvalid => credentials(&here),
        Reason::NodeUnreachable if is_cut_off(machine) && !machine.is_being_deleted() => {
            reachability::advice(machine, &here)
        }
        Reason::NodeUnreachable => match counts_as_dead(machine, format) {
            Some(text) => Advice::wait(text),
            None => Advice::wait(
                "Repair its Talos API, or power it off: five minutes later it counts as dead, and this goes on by itself.",
            ),
        },
        Reason::NoPartitions => Advice::run(
            "Power it off. Five minutes later, let it go with its data:",
            annotate(names::SKIP_RESET),
        ),
        Reason::Rejoined => Advice::run(
            "Wipe it by hand, or keep it as a new machine:",
            annotate(names::ACCEPT_REJOIN),
        ),
        Reason::AwaitingWipe => Advice::run(
            "Its console shows the address that it has now. Correct spec.address:",
            format!("kubectl edit tm {name}{here}"),
        ),
        Reason::SkipResetNeeded => Advice::run(
            "Power it on, and it is wiped. Or let it go with its data:",
            annotate(names::SKIP_RESET),
        ),
        Reason::Held => Advice::run("Let it go on:", go_on),
        Reason::ClusterMissing => Advice::run(
            "Create the TalosCluster again, or let this object go and leave the machine as it is:",
            cancel,
        ),
        Reason::ClusterReplaced => adopt(machine, group, &here),
    }
}

fn is_container(machine: &TalosMachine) -> bool {
    machine.status.as_ref().and_then(|s| s.platform.as_deref()) == Some("container")
}

fn remove_container(machine: &TalosMachine, here: &str) -> Advice {
    let (name, address) = (name_of(&machine.metadata), &machine.spec.address);
    let leave = if machine.is_control_plane() {
        format!(", run talosctl -n {address} etcd leave,")
    } else {
        String::new()
    };
    Advice::run(
        format!(
            "Talos in a container cannot be reset or given a hardware UUID. To remove {name}, drain its Node{leave} and delete the container. Then allow a removal without a reset:"
        ),
        format!(
            "kubectl annotate tm {name} {}=true{here}",
            names::SKIP_RESET
        ),
    )
}

fn new_uuid(machine: &TalosMachine) -> String {
    let address = &machine.spec.address;
    format!("talosctl -n {address} meta write 0x0f \"$(uuidgen)\"")
}

/// What a machine in maintenance mode waits for.
fn configure(machine: &TalosMachine, group: &Group<'_>, here: &str) -> Advice {
    let (name, address) = (name_of(&machine.metadata), &machine.spec.address);
    if let Some(joining) = machine.condition(JOINING) {
        return Advice::wait(format!("{name}: {}.", joining.message));
    }
    let has_configurations = |c: &TalosCluster| c.spec.talos.config_secret_ref.is_some();
    if group.cluster.is_some_and(has_configurations) {
        return Advice::run(
            format!("{name} waits in maintenance mode. To see who it is, and let it in:"),
            format!("kubectl ichor approve {name}{here}"),
        );
    }
    let role = machine.spec.role.as_str();
    Advice::run(
        format!("{name} has no machine configuration. Give it its own:"),
        format!("talosctl -n {address} apply-config --insecure --file {role}.yaml"),
    )
}

/// What brings a control plane back into etcd that somebody took out by hand.
fn join_again(machine: &TalosMachine) -> Advice {
    let (name, address) = (name_of(&machine.metadata), &machine.spec.address);
    Advice::run(
        format!("{name} is no member of etcd any more. It joins again when it boots:"),
        format!("talosctl -n {address} reboot"),
    )
}

fn has_left_etcd(machine: &TalosMachine) -> bool {
    let joined = machine.condition(JOINED);
    joined.is_some_and(|c| NotJoinedReason::parse(&c.reason) == Some(NotJoinedReason::MemberGone))
}

fn ready_reason(machine: &TalosMachine) -> Option<Ready> {
    Ready::parse(&machine.condition(READY)?.reason)
}

/// When a machine that nobody reaches counts as dead, where that is known.
fn counts_as_dead(machine: &TalosMachine, format: &Format) -> Option<String> {
    let removal = machine.status.as_ref()?.removal.as_ref()?;
    let when = format.clock.until(removal.dead_at.as_ref()?);
    Some(format!(
        "It counts as dead {when}, and this goes on by itself then."
    ))
}

/// Whether etcd has no leader, and does not just elect one: then no member can leave.
fn lacks_quorum(group: &Group<'_>) -> bool {
    let status = group.cluster.and_then(|cluster| cluster.status.as_ref());
    let Some(status) = status else { return false };
    let healthy = find_condition(&status.conditions, HEALTHY);
    let lost = healthy.is_some_and(|c| c.reason == ClusterReason::QuorumLost.as_str());
    let etcd = status.etcd.as_ref();
    etcd.is_some_and(|etcd| {
        let silent = i32::try_from(silent(group).len()).unwrap_or(i32::MAX);
        etcd.voters > 0 && etcd.leader.is_none() && (lost || silent > (etcd.voters - 1) / 2)
    })
}

/// The machine of that role that waits for its approval.
pub fn pending<'a>(role: MachineRole, group: &Group<'a>) -> Option<&'a str> {
    let mut machines = group.machines.iter();
    let waits = |m: &&&TalosMachine| {
        m.spec.role == role && !m.spec.approved && !m.spec.rejected && !m.is_being_deleted()
    };
    machines.find(waits).map(|m| name_of(&m.metadata))
}

/// Another machine is needed before `machine` goes, or goes on.
fn another(role: MachineRole, machine: &TalosMachine, group: &Group<'_>, here: &str) -> Advice {
    let name = name_of(&machine.metadata);
    if role == MachineRole::ControlPlane
        && let Some(running) = cut_off_control_plane(group)
    {
        return reachability::advice(running, here);
    }
    if machine.spec.role == role && silent(group).contains(&name) {
        // etcd takes no new member while this one is listed.
        let text = "It is unreachable. It can be removed without a replacement once its Talos API and its Node have been unavailable for five minutes.";
        return if machine.is_being_deleted() {
            Advice::wait(format!("{text} This goes on by itself then."))
        } else {
            Advice::run(
                format!("{text} To begin now, and wait for that:"),
                format!("kubectl ichor remove {name} --wait{here}"),
            )
        };
    }
    let others = || {
        let others = group.machines.iter().filter(|m| m.spec.role == role);
        others.filter(|m| m.spec.approved && m.metadata.uid != machine.metadata.uid)
    };
    let staying = || others().filter(|m| !m.is_being_deleted());
    // Before one that is down, which may only be booting.
    if let Some(other) = staying().find(|m| has_left_etcd(m)) {
        return join_again(other);
    }
    if let Some(other) = staying().find(|m| m.is_control_plane() && is_down(m, group)) {
        let other = name_of(&other.metadata);
        return Advice::run(
            format!(
                "The etcd member of {other} is unhealthy. Repair it, or remove the machine first:"
            ),
            format!("kubectl ichor remove {other} --wait{here}"),
        );
    }
    if pending(role, group).is_some() {
        return add(role, group, here);
    }
    if machine.spec.role != role {
        if let Some(other) = others().find(|m| m.is_being_deleted()) {
            let other = name_of(&other.metadata);
            return Advice::wait(format!("It goes on by itself when {other} is removed."));
        }
        let declared = group.cluster.map(|c| c.spec.control_plane.count);
        let names: Vec<&str> = others().map(|m| name_of(&m.metadata)).collect();
        if declared.is_some_and(|n| i32::try_from(names.len()).is_ok_and(|all| all > n)) {
            return Advice::run(
                format!("Remove the {role} that is to go ({}):", names.join(", ")),
                format!("kubectl ichor remove MACHINE{here}"),
            );
        }
    }
    add(role, group, here)
}

/// One more machine of that role: the one that is on its way, or a new one.
fn add(role: MachineRole, group: &Group<'_>, here: &str) -> Advice {
    if let Some(name) = pending(role, group) {
        return Advice::run(
            format!("{name} waits for approval. To let it in:"),
            format!("kubectl ichor approve {name}{here}"),
        );
    }
    let mut approved = group.machines.iter().filter(|m| m.spec.role == role);
    if let Some(waiting) = approved.find(|m| ready_reason(m) == Some(Ready::Maintenance)) {
        return configure(waiting, group, here);
    }
    let status = group.cluster.and_then(|cluster| cluster.status.as_ref());
    let mut not_wiped = status.iter().flat_map(|status| &status.not_wiped);
    if let Some(back) = not_wiped.find(|entry| entry.seen_again_at.is_some()) {
        return Advice::run(
            format!(
                "{} is back with its old data. Wipe it, then join it again:",
                back.machine
            ),
            wipe(&back.address),
        );
    }
    declare(
        format!("Join another {role} to the cluster, then declare it"),
        group,
        here,
    )
}

/// `init` knows the Nodes of its own Kubernetes cluster alone.
fn declare(text: String, group: &Group<'_>, here: &str) -> Advice {
    let elsewhere = group
        .cluster
        .and_then(|cluster| cluster.spec.kubernetes.as_ref());
    if elsewhere.is_some_and(|elsewhere| elsewhere.credentials_secret_ref.is_some()) {
        return Advice::wait(format!("{text} with a TalosMachine."));
    }
    Advice::run(
        format!("{text}:"),
        format!("kubectl ichor init --apply{here}"),
    )
}

/// Whether its Talos API is silent, or its member of etcd is not healthy.
fn is_down(machine: &TalosMachine, group: &Group<'_>) -> bool {
    let etcd = group
        .cluster
        .and_then(|cluster| cluster.status.as_ref()?.etcd.as_ref());
    let member = etcd.and_then(|etcd| member_of(machine, etcd));
    member.is_some_and(|member| !member.healthy)
        || silent(group).contains(&name_of(&machine.metadata))
}

/// Members of etcd do not answer. `but`: the machine that is to go.
fn etcd(reason: Reason, but: Option<&str>, group: &Group<'_>, here: &str) -> Advice {
    let status = group.cluster.and_then(|cluster| cluster.status.as_ref());
    let status = status.and_then(|status| status.etcd.as_ref());
    if status.is_some_and(|etcd| !etcd.alarms.is_empty()) {
        return Advice::wait("Run the commands that it names; the rest goes on by itself.");
    }
    if let Some(running) = cut_off_control_plane(group) {
        return reachability::advice(running, here);
    }
    let down: Vec<&str> = match reason {
        Reason::EtcdUnhealthy => {
            let members = status.iter().flat_map(|etcd| &etcd.members);
            let sick = members.filter(|member| !member.healthy && !member.learner);
            sick.filter_map(|member| member.machine.as_deref())
                .collect()
        }
        _ => silent(group),
    };
    let down: Vec<&str> = down.into_iter().filter(|name| Some(*name) != but).collect();
    if reason != Reason::EtcdUnhealthy && silent(group).is_empty() {
        let control_planes = group.machines.iter().filter(|m| m.is_control_plane());
        let addresses = control_planes.filter(|m| m.spec.approved);
        let addresses: Vec<&str> = addresses.map(|m| m.spec.address.as_str()).collect();
        let restore = match reason {
            Reason::QuorumLost => ", or restore it from a snapshot",
            _ => "",
        };
        return Advice::run(
            format!("Talos answers everywhere. Bring etcd back where it does not run{restore}:"),
            format!("talosctl -n {} service etcd", addresses.join(",")),
        );
    }
    if reason == Reason::EtcdUnhealthy
        && down.is_empty()
        && status.is_some_and(|etcd| etcd.voters == 2)
    {
        // The other voter is healthy, but has no quorum alone.
        return add(MachineRole::ControlPlane, group, here);
    }
    let back = match down.as_slice() {
        [] => "Bring the control planes back that do not answer".to_owned(),
        names => format!("Bring back {}", names.join(" or ")),
    };
    let goes = |name: &str| {
        let mut machines = group.machines.iter();
        machines.any(|m| name_of(&m.metadata) == name && m.is_being_deleted())
    };
    match (reason, down.first()) {
        (Reason::EtcdUnhealthy, Some(first)) if goes(first) => {
            Advice::wait(format!("{back}, or wait until it is removed."))
        }
        (Reason::EtcdUnhealthy, Some(first)) => {
            let gone = format!("{back}. If it is gone for good");
            match pending(MachineRole::ControlPlane, group) {
                Some(new) => Advice::run(
                    format!("{gone}, {new} can take its place:"),
                    format!("kubectl ichor replace {first} --with {new}{here}"),
                ),
                None => Advice::run(
                    format!("{gone}, remove it:"),
                    format!("kubectl ichor remove {first} --wait{here}"),
                ),
            }
        }
        (Reason::QuorumLost, _) => Advice::wait(format!(
            "{back}, or restore etcd from a snapshot. Removing members repairs nothing."
        )),
        _ => Advice::wait(format!("{back}. The rest goes on by itself.")),
    }
}

/// The control planes whose Talos API does not answer.
pub fn silent<'a>(group: &Group<'a>) -> Vec<&'a str> {
    let is_silent = |machine: &&&TalosMachine| {
        machine.is_control_plane()
            && machine.spec.approved
            && ready_reason(machine) == Some(Ready::NodeUnreachable)
    };
    let machines = group.machines.iter().filter(is_silent);
    machines.map(|machine| name_of(&machine.metadata)).collect()
}

/// A member that an annotation gives to a second machine: neither counts as a voter then.
fn claimed_twice(group: &Group<'_>, here: &str) -> Option<Advice> {
    let twin = |m: &TalosMachine| {
        let id = assigned_member_id(m)?;
        let mut others = group.machines.iter().copied();
        others.find(|other| other.metadata.uid != m.metadata.uid && member_id_of(other) == Some(id))
    };
    let mut assigned = group.machines.iter().copied();
    let (name, other) =
        assigned.find_map(|m| Some((name_of(&m.metadata), name_of(&twin(m)?.metadata))))?;
    Some(Advice::run(
        format!("{name} was given the member of {other} by an annotation. Take that off:"),
        format!(
            "kubectl annotate tm {name} {}-{here}",
            names::ETCD_MEMBER_ID
        ),
    ))
}

fn unknown_member(group: &Group<'_>, here: &str) -> Advice {
    if let Some(advice) = claimed_twice(group, here) {
        return advice;
    }
    match pending(MachineRole::ControlPlane, group) {
        Some(name) => Advice::run(
            format!("If it is {name}, which waits for approval:"),
            format!("kubectl ichor approve {name}{here}"),
        ),
        None => declare("Declare its machine".to_owned(), group, here),
    }
}

/// Whether the cluster's other machines answer, and so accept its talosconfig.
pub fn is_ready(cluster: &TalosCluster) -> bool {
    let status = cluster.status.as_ref();
    let ready = status.and_then(|s| find_condition(&s.conditions, READY));
    ready.is_some_and(|ready| ready.status == ConditionStatus::True)
}

fn credentials(here: &str) -> Advice {
    Advice::run(
        "See which commands renew the talosconfig:",
        format!("kubectl ichor doctor{here}"),
    )
}

fn adopt(machine: &TalosMachine, group: &Group<'_>, here: &str) -> Advice {
    let uid = group.cluster.and_then(|c| c.metadata.uid.as_deref());
    Advice::run(
        "If it is the same cluster, and you hold the verb override, say so:",
        format!(
            "kubectl annotate tm {} {}={}{here}",
            name_of(&machine.metadata),
            names::ADOPT_CLUSTER,
            uid.unwrap_or("UID")
        ),
    )
}

/// What to do about a machine that is not `Ready`, and not being removed.
fn ready(machine: &TalosMachine, group: &Group<'_>, format: &Format) -> Advice {
    let name = name_of(&machine.metadata);
    let here = format.given.at(group.namespace);
    // Taken back before it is deleted, so that nothing is ever done to the machine.
    let let_go = format!(
        "kubectl annotate tm {name} {}=true {}=true{here} && kubectl delete tm {name}{here}",
        names::CANCEL_REMOVAL,
        names::ALLOW_DELETE
    );
    let is_patched = machine
        .status
        .as_ref()
        .is_some_and(|s| !s.configuration.is_empty());
    match ready_reason(machine) {
        _ if is_cut_off(machine) => reachability::advice(machine, &here),
        Some(Ready::NodeNotReady) if is_patched => Advice::run(
            format!("{EDIT_THE_PATCH}. To see the kubelet's log:"),
            format!("talosctl -n {} logs kubelet", machine.spec.address),
        ),
        Some(Ready::NodeUnreachable | Ready::EtcdUnhealthy)
            if machine.is_control_plane() && lacks_quorum(group) =>
        {
            etcd(Reason::QuorumLost, None, group, &here)
        }
        Some(Ready::NodeUnreachable) => Advice::run(
            "Bring it back. If it is gone for good:",
            format!("kubectl ichor remove {name} --wait{here}"),
        ),
        Some(Ready::NodeNotReady) => Advice::run(
            format!(
                "See what its kubelet says (talosctl -n {0} logs kubelet), or start it anew:",
                machine.spec.address
            ),
            format!(
                "talosctl -n {} service kubelet restart",
                machine.spec.address
            ),
        ),
        Some(Ready::EtcdUnhealthy) if has_left_etcd(machine) => join_again(machine),
        Some(Ready::EtcdUnhealthy) => Advice::run(
            "See what its etcd says:",
            format!("talosctl -n {} logs etcd", machine.spec.address),
        ),
        Some(Ready::Maintenance) => configure(machine, group, &here),
        Some(Ready::IdentityMismatch | Ready::DuplicateAddress) => Advice::run(
            "Correct spec.address or spec.nodeName, whichever is wrong:",
            format!("kubectl edit tm {name}{here}"),
        ),
        Some(Ready::DuplicateMachine | Ready::RoleMismatch) => Advice::run(
            "Delete this TalosMachine, and leave the machine as it is:",
            let_go,
        ),
        Some(Ready::CredentialsInvalid) if group.cluster.is_some_and(is_ready) => Advice::run(
            "Other machines accept the talosconfig, so spec.address is wrong, or a name that this machine's certificate does not have:",
            format!("kubectl edit tm {name}{here}"),
        ),
        Some(Ready::CredentialsInvalid) => credentials(&here),
        Some(Ready::ClusterReplaced) => adopt(machine, group, &here),
        Some(Ready::ClusterMissing) => Advice::run(
            "Create its TalosCluster. Or delete this TalosMachine, and leave the machine as it is:",
            let_go,
        ),
        Some(Ready::NotApproved) => Advice::run(
            "Let it into the cluster:",
            format!("kubectl ichor approve {name}{here}"),
        ),
        Some(Ready::Rejected) => Advice::run(
            "Nothing is done to it. To let it into the cluster after all:",
            format!("kubectl ichor approve {name}{here}"),
        ),
        Some(Ready::NoHardwareUUID) if is_container(machine) => remove_container(machine, &here),
        Some(Ready::NoHardwareUUID) => {
            Advice::run("Give it one before it is to go:", new_uuid(machine))
        }
        Some(Ready::Healthy) | None => Advice::wait("The agent looks again by itself."),
    }
}

fn cluster(reason: ClusterReason, group: &Group<'_>, format: &Format) -> Advice {
    let here = format.given.at(group.namespace);
    let name = group.name;
    let orphan = |text: &str| {
        let patch = quoted(r#"{"spec":{"deletionPolicy":"Orphan"}}"#);
        let command = format!("kubectl patch tcl {name} --type=merge -p {patch}{here}");
        Advice::run(text, command)
    };
    let allow = format!(
        "kubectl annotate tcl {name} {}=true --overwrite{here}",
        names::ALLOW_DELETE
    );
    let would_reset = group
        .cluster
        .is_some_and(|c| c.spec.deletion_policy == DeletionPolicy::Reset);
    let is_going = group.cluster.is_some_and(TalosCluster::is_being_deleted);
    match reason {
        ClusterReason::EtcdUnhealthy => etcd(Reason::EtcdUnhealthy, None, group, &here),
        ClusterReason::EtcdUnreachable if lacks_quorum(group) => {
            etcd(Reason::QuorumLost, None, group, &here)
        }
        ClusterReason::EtcdUnreachable => etcd(Reason::EtcdUnreachable, None, group, &here),
        ClusterReason::QuorumLost => etcd(Reason::QuorumLost, None, group, &here),
        ClusterReason::UnknownMember => unknown_member(group, &here),
        ClusterReason::CredentialsInvalid if is_going => {
            orphan("Renew its kubeconfig. Or leave its machines as they are:")
        }
        ClusterReason::CredentialsInvalid => credentials(&here),
        ClusterReason::DuplicateCluster if would_reset => {
            orphan("If this one is too many: first see to it that its machines stay as they are:")
        }
        ClusterReason::DuplicateCluster => Advice::run(
            "If this one is too many, delete it. The machines stay as they are:",
            format!("{allow} && kubectl delete tcl {name}{here}"),
        ),
        ClusterReason::OwnCluster => orphan("Leave its machines as they are:"),
        ClusterReason::KubernetesUnreachable => orphan(
            "It goes on by itself when that API server answers. Or leave its machines as they are:",
        ),
        ClusterReason::Held => Advice::run("Let the deletion go on:", allow),
        ClusterReason::NoMachines => match pending(MachineRole::ControlPlane, group) {
            Some(machine) => Advice::run(
                format!("{machine} waits for approval:"),
                format!("kubectl ichor approve {machine}{here}"),
            ),
            None => declare("Declare its machines".to_owned(), group, &here),
        },
        ClusterReason::TearingDown
        | ClusterReason::AllHealthy
        | ClusterReason::AbandonedRemoval
        | ClusterReason::NotWipedSeenAgain => Advice::wait("It goes on by itself."),
    }
}

/// What holds a pod that is under a budget.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    /// Another pod under it is not healthy.
    Sick,
    /// It asks for a number of pods, so that one copy more frees it: `deployment/web`, and how
    /// many copies that has.
    Number(String, i64),
    /// It never lets one go, however many there are.
    Always,
    /// Anything else, or not to be seen.
    Other,
}

/// How the drain gets past `pod`.
pub fn drain(pod: &DrainPodStatus, hold: &Hold, format: &Format) -> Advice {
    let (namespace, name) = (&pod.namespace, &pod.name);
    let here = format!(" -n {namespace}{}", format.given.flags());
    let Some(budget) = &pod.budget else {
        return match pod.reason.as_str() {
            "Unmanaged" | "EmptyDir" => Advice::run(
                "If it can be done without, delete it:",
                format!("kubectl delete pod {name}{here}"),
            ),
            "Finalizer" => Advice::run(
                "Somebody holds it by a finalizer:",
                format!("kubectl get pod {name} -o yaml{here}"),
            ),
            _ => Advice::wait("It goes by itself, or is tried again."),
        };
    };
    match hold {
        Hold::Sick => Advice::run(
            format!(
                "Another pod under budget {} is not healthy. See which:",
                budget.name
            ),
            format!("kubectl get pods{here}"),
        ),
        Hold::Number(workload, replicas) => Advice::run(
            "One copy more, and this one may go:",
            format!("kubectl scale {workload} --replicas={}{here}", replicas + 1),
        ),
        Hold::Always => Advice::run(
            format!(
                "Budget {} never lets a pod go. To let one at a time go:",
                budget.name
            ),
            format!(
                "kubectl patch pdb {} --type merge -p '{{\"spec\":{{\"maxUnavailable\":1,\"minAvailable\":null}}}}'{here}",
                budget.name
            ),
        ),
        Hold::Other => Advice::run(
            format!(
                "Budget {} lets no pod go. See what it asks for:",
                budget.name
            ),
            format!("kubectl describe pdb {}{here}", budget.name),
        ),
    }
}

/// The commands that make a talosconfig and put it into the Secret that the agent reads.
pub fn new_talosconfig(
    namespace: &str,
    secret: &str,
    control_planes: &[&str],
    flags: &str,
) -> Vec<String> {
    let one = control_planes.first().unwrap_or(&"CONTROL-PLANE");
    vec![
        // Not the name that talosctl gives to the administrator's own.
        format!("talosctl -n {one} config new --roles os:admin ichor.talosconfig &&"),
        format!(
            "kubectl create secret generic {secret} -n {namespace} --from-file=talosconfig=ichor.talosconfig --dry-run=client -o yaml{flags} | kubectl apply -f -{flags} &&"
        ),
        format!(
            "kubectl label secret {secret} -n {namespace} --overwrite {}=talos{flags} &&",
            names::CREDENTIALS
        ),
        "rm ichor.talosconfig".to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ago, cluster, control_plane, deleted, format, removal_condition, worker};
    use crate::view::status::group;

    fn said(reason: Reason, machine: &TalosMachine) -> Advice {
        let groups = group(None, [machine], None);
        standstill(reason, machine, &groups[0], &format())
    }

    #[test]
    fn every_reason_has_a_way_out_or_says_that_it_goes_on_by_itself() {
        let machine = control_plane("cp-1");
        for reason in Reason::ALL {
            let advice = said(*reason, &machine);
            let told = advice.command.is_some() == advice.text.ends_with(':');
            assert!(told, "{reason}: {advice:?}");
        }
    }

    #[test]
    fn where_more_control_planes_are_there_than_declared_one_is_to_go() {
        let names = ["cp-1", "cp-2", "cp-3", "cp-4"];
        let (cluster, worker) = (cluster(&names), worker("worker-1"));
        let mut machines = names.map(control_plane);
        let told = |machines: &[TalosMachine]| {
            let groups = group([&cluster], machines.iter().chain([&worker]), None);
            standstill(Reason::ClusterTransitioning, &worker, &groups[0], &format())
        };
        let command = "kubectl ichor remove MACHINE".to_owned();
        assert_eq!(told(&machines).command, Some(command));
        machines[1] = deleted(machines[1].clone());
        assert!(told(&machines).text.ends_with("when cp-2 is removed."));
    }

    #[test]
    fn a_dead_machine_has_its_countdown() {
        let mut machine = control_plane("cp-1");
        let status = ichor_api::ConditionStatus::False;
        removal_condition(&mut machine, status, "NodeUnreachable", "");
        let removal = &mut machine.status.get_or_insert_default().removal;
        removal.get_or_insert_default().dead_at = Some(ago(-130));
        let text = said(Reason::NodeUnreachable, &machine).text;
        assert!(text.contains("counts as dead in 2m10s"), "{text}");
    }
}
