//! Suggests the next step for a blocked or unhealthy object, with a command where one helps.

mod blocked;
mod cluster;
mod etcd;
mod eviction;
mod machine;
mod membership;
mod operation;
mod restore;
mod rollout;
mod upgrade;

use ichor_api::conditions::{BlockedReason, MachineReadyReason, ObservingReason, READY};
use ichor_api::restore::HeldWork;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine};
use ichor_text::printable;
use ichor_text::shell::Command;
use serde::Serialize;

pub use self::cluster::{is_ready, new_talosconfig};
pub use self::etcd::{restore_command, silent};
pub use self::eviction::{Hold, drain};
pub use self::membership::pending;
pub use crate::error::EDIT_THE_PATCH;
use crate::format::Format;
use crate::resources::name_of;
use crate::view::status::Group;
use crate::view::trouble::{Subject, Trouble};
use ichor_api::operation::OperationPhase;

pub(super) const AUTOMATIC: &str = "No action is needed. The agent continues automatically.";

/// A suggested next step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Advice {
    /// What to do, or what the agent is waiting for.
    pub text: String,
    /// The command to run, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Optional steps to take before the command.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Advice>,
}

impl Advice {
    /// Advice without a command.
    pub fn note(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            command: None,
            steps: Vec::new(),
        }
    }

    /// Advice to run `command`. `here` holds the namespace and connection flags.
    pub fn run(text: impl Into<String>, command: Command, here: &str) -> Self {
        Self {
            command: Some(format!("{command}{here}")),
            ..Self::note(text)
        }
    }

    /// Chains a command that runs if the previous one succeeds.
    fn and(mut self, next: Command, here: &str) -> Self {
        self.command = self.command.map(|first| format!("{first} && {next}{here}"));
        self
    }

    /// Adds the resume that a paused operation needs after this advice has fixed its cause.
    #[must_use]
    pub fn then_resume(self, matter: &Trouble<'_>, group: &Group<'_>, format: &Format) -> Self {
        match matter.subject {
            Subject::Operation(operation) if operation.phase() == OperationPhase::Paused => {
                Advisor::new(group, format).resume(operation, Some(self))
            }
            _ => self,
        }
    }

    /// Each text, followed by its indented command.
    pub fn lines(self) -> impl Iterator<Item = String> {
        let mut lines = Vec::new();
        for step in self.steps.iter().chain([&self]) {
            lines.push(printable(&step.text).into_owned());
            lines.extend(step.command.iter().map(|command| format!("  {command}")));
        }
        lines.into_iter()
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

/// The cluster that advice is given for. Each submodule adds one topic.
struct Advisor<'a> {
    group: &'a Group<'a>,
    format: &'a Format,
    here: String,
}

impl<'a> Advisor<'a> {
    fn new(group: &'a Group<'a>, format: &'a Format) -> Self {
        Self {
            group,
            format,
            here: format.given.at(group.namespace),
        }
    }

    /// Advice to run a kubectl command in the cluster's namespace.
    fn run(&self, text: impl Into<String>, command: Command) -> Advice {
        Advice::run(text, command, &self.here)
    }

    fn doctor(&self, text: &str) -> Advice {
        self.run(text, Command::new("kubectl ichor doctor"))
    }
}

fn ichor(subcommand: &'static str, name: &str) -> Command {
    Command::new("kubectl ichor").words(subcommand).arg(name)
}

/// Sets the annotation `key` to `true` on a machine.
fn annotate(machine: &TalosMachine, key: &str) -> Command {
    Command::new("kubectl annotate tm")
        .arg(name_of(&machine.metadata))
        .arg(format_args!("{key}=true"))
}

/// A talosctl command for one address, or a comma-separated list.
pub fn talosctl(address: &str, words: &'static str) -> Command {
    Command::new("talosctl").flag("-n", address).words(words)
}

/// Advice to wipe the system partitions of the machine at `address`.
fn wipe(text: impl Into<String>, address: &str) -> Advice {
    let reset = "reset --graceful=false --reboot --system-labels-to-wipe STATE,EPHEMERAL";
    Advice::run(text, talosctl(address, reset), "")
}

/// The next step for `matter`.
pub fn of(matter: &Trouble<'_>, group: &Group<'_>, format: &Format) -> Advice {
    let advisor = Advisor::new(group, format);
    if matter.is_held(group) {
        return advisor.restored();
    }
    match ObservingReason::parse(&matter.on.reason) {
        Some(ObservingReason::ObserveMode)
            if !group.cluster.is_some_and(TalosCluster::is_being_deleted) =>
        {
            advisor.manage()
        }
        Some(ObservingReason::FinishingWork) => advisor.doctor(
            "Wait until the condition Observing is True before you change machines without Ichor. If no work is in progress, check the agent:",
        ),
        _ => advisor.in_mode(for_subject(&advisor, matter)),
    }
}

fn is_unreachable(machine: &TalosMachine) -> bool {
    use MachineReadyReason::{CredentialsInvalid, Maintenance, NodeUnreachable};
    let reason = machine
        .condition(READY)
        .and_then(|ready| MachineReadyReason::parse(&ready.reason));
    matches!(
        reason,
        Some(CredentialsInvalid | Maintenance | NodeUnreachable)
    )
}

fn for_subject(advisor: &Advisor<'_>, matter: &Trouble<'_>) -> Advice {
    let group = advisor.group;
    match matter.subject {
        Subject::Agent => advisor.doctor("Check whether the agent is running:"),
        Subject::Cluster
            if ichor_api::conditions::BackupReason::parse(&matter.on.reason).is_some() =>
        {
            advisor.run(
                "Fix the cause, then check that a backup succeeds:",
                ichor("backup create", group.name).words("-w"),
            )
        }
        Subject::Cluster => advisor.cluster(&matter.on.reason),
        Subject::Machine(machine) if machine.is_being_deleted() => advisor.removal(machine),
        Subject::Machine(machine) => advisor.unready(machine),
        Subject::PowerOn(machine) => advisor.power_on(machine),
        Subject::ControlPlane(machine) => advisor.control_plane_pods(machine),
        Subject::Configuration(machine) => advisor.configuration(machine, &matter.on.reason),
        Subject::Operation(operation) => advisor.operation(operation, matter),
        // A reboot would be refused.
        Subject::Unbooted(machine) if is_unreachable(machine) => advisor.unready(machine),
        Subject::Unbooted(machine) => advisor.boot_image(name_of(&machine.metadata)),
        Subject::Rollouts => advisor.stopped_rollouts(&matter.on.reason),
        Subject::NotWiped(entry) => advisor.not_wiped(entry),
        Subject::Abandoned(entry) => advisor.abandoned(entry),
    }
}

/// The next step for a removal in progress.
pub fn removal(machine: &TalosMachine, group: &Group<'_>, format: &Format) -> Advice {
    Advisor::new(group, format).removal(machine)
}

/// The next step if `reason` blocks, or would block, an operation on `machine`.
pub fn blocked(
    reason: BlockedReason,
    machine: &TalosMachine,
    group: &Group<'_>,
    format: &Format,
) -> Advice {
    Advisor::new(group, format).blocked(reason, machine)
}

/// The next step after a failed boot. Names those of `patches` that were reverted.
pub fn reverted(
    machine: &TalosMachine,
    patches: &[TalosConfigPatch],
    group: &Group<'_>,
    format: &Format,
) -> Advice {
    Advisor::new(group, format).reverted(machine, patches)
}

/// How to approve `machine`.
pub fn approve(machine: &TalosMachine, group: &Group<'_>, format: &Format) -> Advice {
    Advisor::new(group, format).approve(machine)
}

/// How to cancel work that is held after an etcd restore.
pub fn cancel_held(work: &HeldWork, group: &Group<'_>, format: &Format) -> Advice {
    Advisor::new(group, format).cancel_held(work)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ago, cluster, control_plane, deleted, format, removal_condition, worker};
    use crate::view::status::group;

    fn said(reason: BlockedReason, machine: &TalosMachine) -> Advice {
        let groups = group(None, [machine], None);
        blocked(reason, machine, &groups[0], &format())
    }

    #[test]
    fn advice_has_a_command_exactly_when_its_text_introduces_one() {
        let machine = control_plane("cp-1");
        for reason in BlockedReason::ALL {
            let advice = said(*reason, &machine);
            let told = advice.command.is_some() == advice.text.ends_with(':');
            assert!(told, "{reason}: {advice:?}");
        }
    }

    #[test]
    fn surplus_control_plane_suggests_a_removal() {
        let names = ["cp-1", "cp-2", "cp-3", "cp-4"];
        let (cluster, worker) = (cluster(&names), worker("worker-1"));
        let mut machines = names.map(control_plane);
        let told = |machines: &[TalosMachine]| {
            let groups = group([&cluster], machines.iter().chain([&worker]), None);
            blocked(
                BlockedReason::ClusterTransitioning,
                &worker,
                &groups[0],
                &format(),
            )
        };
        let command = "kubectl ichor remove MACHINE".to_owned();
        assert_eq!(told(&machines).command, Some(command));
        machines[1] = deleted(machines[1].clone());
        let advice = told(&machines);
        assert!(advice.command.is_none() && advice.text.contains("cp-2"));
    }

    #[test]
    fn unreachable_machine_shows_a_countdown() {
        let mut machine = control_plane("cp-1");
        let status = ichor_api::ConditionStatus::False;
        removal_condition(&mut machine, status, "NodeUnreachable", "");
        let removal = &mut machine.status.get_or_insert_default().removal;
        removal.get_or_insert_default().dead_at = Some(ago(-130));
        let text = said(BlockedReason::NodeUnreachable, &machine).text;
        assert!(text.contains("2m10s"), "{text}");
    }
}
