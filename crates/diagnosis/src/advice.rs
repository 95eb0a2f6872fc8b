//! Suggests the next step for a blocked or unhealthy object, with a command where one helps.

mod blocked;
mod cluster;
mod etcd;
mod evacuation;
mod eviction;
mod failed_boot;
mod health_checks;
mod machine;
mod membership;
mod operation;
mod patch;
mod recovery;
mod restore;
mod rollout;
mod undo;
mod upgrade;
mod waits;

use std::cell::OnceCell;

use ichor_api::conditions::{BlockedReason, MachineReadyReason, ObservingReason};
use ichor_api::history::TalosHistoryStatus;
use ichor_api::operation::OperationPhase;
use ichor_api::reason::Reason;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::availability::is_off;
use ichor_text::printable;
use ichor_text::shell::Command;
use kube::Resource;
use serde::Serialize;
use serde_json::{Value, json};

pub use self::cluster::{is_ready, new_talosconfig, store_talosconfig};
pub use self::etcd::{defrag_command, restore_command, silent};
pub use self::eviction::{Hold, drain};
pub use self::membership::pending;
pub use self::patch::{for_patch, is_unedited, revert_patch};
pub use self::recovery::next_at_risk;
pub use self::upgrade::pin;
use crate::objects::name_of;
use crate::{Finding, Group, Reader, Subject, findings, reachability};

/// How to undo a patch while the webhook is unavailable.
pub const EDIT_THE_PATCH: &str = "A patch that fails its trial is reverted automatically within minutes. Correct any other patch with kubectl edit tcp, or in Git. While the webhook is unavailable, GitOps accounts can still edit a patch, and users with the override verb can also delete it";

/// The advice for work that needs no person.
pub const AUTOMATIC: &str = "No action is needed. The agent continues automatically.";

const CHECK_THE_AGENT: &str = "Check whether the agent is running:";

/// A suggested next step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Advice {
    /// What to do, or what the agent is waiting for.
    pub text: String,
    /// The command to run, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Optional steps to take before the command.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Advice>,
    /// Whether the command can spread damage. Such a choice comes last.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub risky: bool,
    /// Further choices, if the command does not help.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alternatives: Vec<Advice>,
}

impl Advice {
    /// Advice without a command.
    pub fn note(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            ..Self::default()
        }
    }

    /// Advice to run `command`. `here` holds the namespace and connection flags.
    pub fn run(text: impl Into<String>, command: Command, here: &str) -> Self {
        Self {
            command: Some(format!("{command}{here}")),
            ..Self::note(text)
        }
    }

    /// Advice to run a command that takes no namespace and no connection flags.
    fn direct(text: impl Into<String>, command: Command) -> Self {
        Self::run(text, command, "")
    }

    /// Puts safer choices before this advice.
    fn after(self, first: impl IntoIterator<Item = Self>) -> Self {
        let steps = first
            .into_iter()
            .flat_map(Self::choices)
            .filter(|step| !self.steps.contains(step));
        let steps = steps.chain(self.steps.iter().cloned()).collect();
        Self { steps, ..self }
    }

    fn or(mut self, others: impl IntoIterator<Item = Self>) -> Self {
        self.alternatives.extend(others);
        self
    }

    fn risky(self) -> Self {
        Self {
            risky: true,
            ..self
        }
    }

    /// The steps, the advice itself, and its alternatives.
    fn choices(mut self) -> Vec<Self> {
        let mut all = std::mem::take(&mut self.steps);
        let rest = std::mem::take(&mut self.alternatives);
        all.push(self);
        all.extend(rest);
        all
    }

    /// The advice up to its first command, for a summary. `None` if it has no safe command.
    pub fn first(mut self) -> Option<Self> {
        self.alternatives.clear();
        let mut all = self.choices();
        let is_safe = |step: &Self| step.command.is_some() && !step.risky;
        all.truncate(all.iter().position(is_safe)? + 1);
        Some(all.pop()?.after(all))
    }

    /// Chains a command that runs if the previous one succeeds.
    fn and(mut self, next: Command, here: &str) -> Self {
        self.command = self.command.map(|first| format!("{first} && {next}{here}"));
        self
    }

    /// Adds the resume that a paused operation needs after this advice has fixed its cause.
    #[must_use]
    pub fn then_resume<'r>(
        self,
        matter: &Finding<'_>,
        group: &Group<'_>,
        reader: impl Into<Reader<'r>>,
    ) -> Self {
        let Subject::Operation(operation) = matter.subject else {
            return self;
        };
        let advisor = Advisor::new(group, reader.into());
        let mut entries = operation.entries().iter();
        let Some(entry) = entries.find(|entry| entry.paused_drain.is_some()) else {
            return match operation.phase() {
                OperationPhase::Paused => advisor.resume(operation, Some(self)),
                _ => self,
            };
        };
        // Without `since`, the drain has not begun, and starts as soon as the cause is gone.
        let Some(pod) = entry.blocking_pod.as_ref().filter(|p| p.since.is_some()) else {
            return self;
        };
        let condition = match pod.reason {
            Reason::Budget => {
                " or its PodDisruptionBudget requires fewer pods, but not when more pods become healthy"
            }
            Reason::Error | Reason::Throttled | Reason::SeveralBudgets => {
                " or its eviction no longer fails"
            }
            _ => "",
        };
        let has_windows = group
            .cluster
            .is_some_and(|c| !c.rollout().windows.is_empty());
        let window = if has_windows {
            "in the next maintenance window, or "
        } else {
            ""
        };
        let text = format!(
            "The agent is not retrying the drain. It retries {window}when the pod leaves{condition}. To retry now:"
        );
        let resume = ichor("resume", name_of(&operation.metadata));
        advisor.run(text, resume).after([self])
    }

    /// Each text, followed by its indented command.
    pub fn lines(self) -> impl Iterator<Item = String> {
        self.choices().into_iter().flat_map(|step| {
            let command = step.command.map(|command| format!("  {command}"));
            std::iter::once(printable(&step.text).into_owned()).chain(command)
        })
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
pub struct Advisor<'a> {
    group: &'a Group<'a>,
    reader: Reader<'a>,
    here: String,
    past: OnceCell<TalosHistoryStatus>,
}

impl<'a> Advisor<'a> {
    /// Advises `reader` about `group`.
    pub fn new(group: &'a Group<'a>, reader: Reader<'a>) -> Self {
        Self {
            group,
            reader,
            here: reader.given.at(group.namespace),
            past: OnceCell::new(),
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

/// Advice to let the change `object` pass the schedule.
pub fn start(object: &str, here: &str) -> Advice {
    Advice::run(
        "To start this change now, which requires the RBAC verb override:",
        ichor("start", object),
        here,
    )
}

/// Whether Argo CD or Flux has marked the object as its own.
pub fn is_from_git(object: &impl Resource<DynamicType = ()>) -> bool {
    ichor_gitops::tracking::Subject::of(object).is_marked()
}

/// Advice to merge `spec` into `object`, as `text` describes. A sync would revert a direct edit.
pub(crate) fn edit(
    (kind, object): (&str, &impl Resource<DynamicType = ()>),
    text: &str,
    spec: &Value,
    here: &str,
) -> Advice {
    let patch = Command::new("kubectl patch")
        .arg(kind)
        .arg(name_of(object.meta()))
        .merge_patch(&json!({"spec": spec}));
    edit_with((kind, object), text, patch, here)
}

/// Like [`edit`], with the `command` that makes the direct edit.
fn edit_with(
    (kind, object): (&str, &impl Resource<DynamicType = ()>),
    text: &str,
    command: Command,
    here: &str,
) -> Advice {
    if is_from_git(object) {
        let find = ichor("where", &format!("{kind}/{}", name_of(object.meta())));
        return Advice::run(format!("{text} in Git. To find the file:"), find, here);
    }
    Advice::run(format!("{text}:"), command, here)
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

/// Advice to confirm the fault of `machine`. The agent's view alone justifies no wipe.
fn inspect(machine: &TalosMachine) -> Advice {
    let (name, address) = (name_of(&machine.metadata), &machine.spec.address);
    let (text, words) = if is_unreachable(machine) {
        (format!("To see whether {name} responds to you:"), "version")
    } else {
        (format!("To read the etcd log of {name}:"), "logs etcd")
    };
    Advice::direct(text, talosctl(address, words))
}

/// Advice to wipe the system partitions of the machine at `address`.
fn wipe(text: impl Into<String>, address: &str) -> Advice {
    let reset = "reset --graceful=false --reboot --system-labels-to-wipe STATE,EPHEMERAL";
    Advice::direct(text, talosctl(address, reset))
}

/// The next step for `matter`.
pub fn of<'r>(matter: &Finding<'_>, group: &Group<'_>, reader: impl Into<Reader<'r>>) -> Advice {
    let advisor = Advisor::new(group, reader.into());
    // The fault may have ended, and its remedy could then harm a healthy machine.
    if group.agents_silence(advisor.reader.clock).is_some()
        && !matches!(matter.subject, Subject::Patch(_))
    {
        return advisor.doctor(CHECK_THE_AGENT);
    }
    if matter.is_held(group) {
        return advisor.restored();
    }
    if matter.wait.reason == BlockedReason::IchorUpgraded {
        return advisor.migrated();
    }
    match ObservingReason::of(matter.wait.reason) {
        Some(ObservingReason::ObserveMode)
            if !group.cluster.is_some_and(TalosCluster::is_being_deleted) =>
        {
            advisor.manage()
        }
        Some(ObservingReason::FinishingWork) => advisor.doctor(
            "Wait until the condition Observing is True before you change machines without Ichor. If no work is in progress, check the agent:",
        ),
        _ => advisor.in_mode(advisor.with_failed_boot(matter, for_subject(&advisor, matter))),
    }
}

fn is_unreachable(machine: &TalosMachine) -> bool {
    use MachineReadyReason::{CredentialsInvalid, Maintenance, NodeUnreachable};
    let reason = machine.ready_reason();
    matches!(
        reason,
        Some(CredentialsInvalid | Maintenance | NodeUnreachable)
    )
}

fn for_subject(advisor: &Advisor<'_>, matter: &Finding<'_>) -> Advice {
    use Reason::{EtcdUnreachable, NodeUnreachable, QuorumLost};
    let (group, reason) = (advisor.group, matter.wait.reason);
    let is_silent = matches!(reason, EtcdUnreachable | NodeUnreachable | QuorumLost);
    if let Some(advice) = advisor.wait(matter) {
        return advice;
    }
    match matter.subject {
        _ if findings::expected::of_machine(matter, group) => Advice::note(AUTOMATIC),
        Subject::Agent => advisor.doctor(CHECK_THE_AGENT),
        Subject::Cluster | Subject::Machine(_)
            if is_silent && reachability::is_site_cut_off(group) =>
        {
            let text = "The cluster may still be running. Check the site's power, and the agent's route to port 50000. To see whether the control planes respond to you:";
            let command = talosctl(&advisor.control_plane_addresses().join(","), "version");
            Advice::direct(text, command).or([advisor.cluster(QuorumLost).risky()])
        }
        Subject::Cluster if ichor_api::conditions::BackupReason::of(reason).is_some() => advisor
            .run(
                "Fix the cause, then check that a backup succeeds:",
                ichor("backup create", group.name).words("-w"),
            ),
        Subject::Cluster => advisor.cluster(reason),
        Subject::Machine(machine) if machine.is_being_deleted() => advisor.removal(machine),
        Subject::Machine(machine) if let Some(release) = findings::undone_release(machine, group) => advisor.run(
            format!("The machine boots {release} and accepts pods, and does not return automatically. After you power the machine on, return it, which requires the RBAC verb override:"),
            ichor("undo", &format!("tcl/{}", group.name)),
        ),
        Subject::Machine(machine) if is_off(machine) => {
            Advice::note("No action is needed. The machine catches up when it is powered on.")
        }
        Subject::Machine(machine) if findings::is_joining(machine, group) => advisor.join(machine),
        Subject::Machine(machine) => advisor.unready(machine),
        Subject::PowerOn(machine) => advisor.power_on(machine),
        Subject::ControlPlane(machine) => advisor.control_plane_pods(machine),
        Subject::Configuration(machine) => advisor.configuration(machine, reason),
        Subject::Operation(operation) => advisor.operation(operation, matter),
        // A reboot would be refused.
        Subject::Unbooted(machine) if is_unreachable(machine) => advisor.unready(machine),
        Subject::Unbooted(machine) => advisor.boot_image(name_of(&machine.metadata)),
        Subject::Damaged(machine) => advisor.damaged(machine),
        Subject::Patch(patch) => patch::correct_patch(patch, &advisor.here),
        Subject::Rollouts => advisor.stopped_rollouts(reason),
        Subject::NotWiped(entry) => advisor.not_wiped(entry),
        Subject::Abandoned(entry) => advisor.abandoned(entry),
    }
}
