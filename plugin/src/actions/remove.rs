//! Shows the plan of a removal, asks for confirmation and deletes the TalosMachine.
//! Also resumes a held removal, and cancels a removal.

pub mod reset;
mod tracked;
pub mod writes;

use ichor_api::conditions::{BlockedReason, REMOVAL as REMOVAL_CONDITION};
use ichor_api::{ConditionStatus, TalosMachine, names};
use ichor_diagnosis::advice::Advice;
use ichor_rules::{Rule, Verdict};
use ichor_text::printable;

use crate::actions::update::extend_list;
use crate::actions::write::Call;
use crate::actions::{audit, gated};
use crate::client::consent::Consent;
use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::{DryRun, Session};
use crate::client::target::find;
use crate::client::tracking::is_in_git;
use crate::plan::write::Action;
use crate::plan::{self, gather};
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::view::{removal, render};
use crate::watch::machine::watch_machine;

/// What becomes of the TalosMachine after the wipe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Afterward {
    #[default]
    Deleted,
    JoinsAgain,
    /// A reset keeps the TalosMachine.
    Unapproved,
}

/// A request to remove machines.
#[derive(Clone, Debug, Default)]
pub struct RemovalRequest {
    pub machines: Vec<String>,
    pub afterward: Afterward,
    pub watch: bool,
    pub queue: bool,
    /// The PersistentVolumeClaims whose data may be lost.
    pub accept_data_loss: Vec<String>,
    /// Whether a failed control plane is removed before its replacement joins.
    pub before_replacement: bool,
}

/// The audit action of a cancellation.
const CANCEL: &str = "cancel-removal";
/// The audit action of resuming a held removal.
const RESUME: &str = "resume-removal";

/// Annotations to set.
type Annotations = Vec<(&'static str, String)>;

/// One run of the command.
struct Remove<'a> {
    session: &'a Session,
    args: &'a RemovalRequest,
    /// The machine's name.
    name: String,
    /// The PersistentVolumeClaims whose data loss the user has accepted.
    accepted: Vec<String>,
}

/// Removes the machines in turn, and stops at the first failure.
pub async fn run(session: &Session, args: &RemovalRequest, io: &mut Io<'_>) -> Result<u8, Error> {
    session.require_terminal(io)?;
    if args.machines.len() > 1 {
        gated::preflight(session, Call::DeleteMachine, &args.machines).await?;
    }
    for name in &args.machines {
        let machine = named(session, name).await?;
        let code = Box::pin(Remove::new(session, args, &machine).one(machine, io)).await?;
        if code != exit::DONE {
            return Ok(code);
        }
    }
    Ok(exit::DONE)
}

/// Without a prompt, does not accept a Node name, because names are reused.
async fn named(session: &Session, name: &str) -> Result<TalosMachine, Error> {
    if session.yes {
        return resources::machine(session, name).await;
    }
    find(session, name).await
}

/// Cancels the removal of `machine`.
pub async fn cancel(
    session: &Session,
    machine: &TalosMachine,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    Remove::new(session, &RemovalRequest::default(), machine)
        .cancel(io)
        .await
}

impl<'a> Remove<'a> {
    fn new(session: &'a Session, args: &'a RemovalRequest, machine: &TalosMachine) -> Self {
        Self {
            session,
            args,
            name: name_of(&machine.metadata).to_owned(),
            accepted: args.accept_data_loss.clone(),
        }
    }

    async fn one(&mut self, machine: TalosMachine, io: &mut Io<'_>) -> Result<u8, Error> {
        if !machine.is_being_deleted() {
            return Box::pin(self.begin(machine, io)).await;
        }
        let machine = if self.args.afterward == Afterward::JoinsAgain {
            self.annotate(machine, &|_| Ok(vec![writes::join_again()]))
                .await?
        } else {
            machine
        };
        if self.session.overridden && self.session.dry_run != DryRun::Client {
            let code = self.propose_again(io).await?;
            if code != exit::DONE {
                return Ok(code);
            }
            // A command prints one result.
            if io.printed_document {
                return self.follow(&machine, io).await;
            }
        }
        Box::pin(self.go_on(machine, io)).await
    }

    /// This command again, with further accepted claims and flags.
    fn repeat(&self, claims: &[String], flags: &'static str) -> String {
        let verb = match self.args.afterward {
            Afterward::Unapproved => "reset",
            Afterward::JoinsAgain => "replace",
            Afterward::Deleted => "remove",
        };
        let mut command = ichor(verb, &self.name);
        let claims = [&self.args.accept_data_loss[..], claims].concat().join(",");
        if !claims.is_empty() {
            command = command.arg(format_args!("--accept-data-loss={claims}"));
        }
        if self.session.overridden {
            command = command.words("--override");
        }
        format!("{}{}", command.words(flags), self.session.here())
    }

    fn result_line(&self, what: &str) -> String {
        let dry = self.session.dry_run.suffix();
        format!("talosmachine.{} {:?} {what}{dry}", names::GROUP, self.name)
    }

    /// Prints a result that does not involve Git, in any format.
    async fn report(
        &self,
        machine: &TalosMachine,
        action: &str,
        what: &str,
        io: &mut Io<'_>,
    ) -> Result<(), Error> {
        let line = self.result_line(what);
        audit::changed(self.session, action, machine, &line, io).await
    }

    /// Prints the plan. Returns an error if its verdict stops the command.
    async fn plan(&mut self, machine: &TalosMachine, io: &mut Io<'_>) -> Result<(), Error> {
        let mut marked = machine.clone();
        let again = (self.args.afterward == Afterward::JoinsAgain).then(writes::join_again);
        for (key, value) in self.data_loss(machine).into_iter().chain(again) {
            let annotations = marked.metadata.annotations.get_or_insert_default();
            annotations.insert(key.to_owned(), value);
        }
        let planned = gather::plan_for(self.session, &marked, None).await;
        // Ignore the removal's own blocked state, which must not prevent resuming it.
        let mut plan = planned?.without(ichor_rules::Rule::Removal);
        if self.args.before_replacement {
            // `replace` has explained this wait. The rule's advice, to join another control plane
            // first, cannot be followed while a member is down.
            let waits = plan
                .checks
                .iter()
                .filter(|c| c.reason() == Some(BlockedReason::BelowDeclaredCount));
            let rules: Vec<_> = waits.map(|check| check.rule).collect();
            plan = rules.into_iter().fold(plan, plan::Plan::without);
        }
        let format = self.session.format(io);
        io.out_lines(render::answer(&plan, &format, io.is_wide()));
        let without = plan.clone().without(Rule::LocalData);
        // With `--queue`, the removal waits for the data to move instead.
        let may_ask = io.in_is_terminal && self.session.needs_consent() && !self.args.queue;
        let also_waits = without.verdict == Verdict::Wait;
        let goes_on =
            without.verdict == Verdict::Proceed || (also_waits && machine.is_being_deleted());
        if !plan.lost.is_empty() && may_ask && goes_on {
            let claims = plan.lost.join(", ");
            let subject = if plan.keeps_data {
                "The redundancy of these Ceph pools"
            } else {
                "The data of these volumes"
            };
            // Require a different phrase than the next prompt, so that the user reads both.
            let warning = format!("{subject} will be LOST: {}.", printable(&claims));
            self.confirm(io, &warning, "lose it")?;
            self.accepted.append(&mut plan.lost);
            return Ok(());
        }
        let reasons = plan.reasons();
        let queue = self
            .session
            .suggest("kubectl ichor remove", &self.name, "--queue");
        let again = self.session.suggest("kubectl ichor remove", &self.name, "");
        let removal = format!("{} ", ichor("remove", &self.name));
        let removes = |command: &String| {
            [&queue, &again].contains(&command)
                || (self.args.afterward == Afterward::Unapproved
                    && format!("{command} ").starts_with(&removal))
        };
        // Only an evacuation has alternatives. The last one accepts the loss, as the message below does.
        let moves = plan.next.clone().filter(|_| plan.is_blocked_by_data());
        let moves = as_text(moves.and_then(|mut next| next.alternatives.pop().map(|_| next)));
        let next = as_text(
            plan.next
                .filter(|next| !next.command.as_ref().is_some_and(removes)),
        );
        let (verb, noun, doing) = if self.args.afterward == Afterward::Unapproved {
            ("reset", "reset", "resetting")
        } else {
            ("remove", "removal", "removing")
        };
        let name = &self.name;
        let message = match plan.verdict {
            Verdict::Proceed => return Ok(()),
            Verdict::Wait if self.args.queue => return Ok(()),
            Verdict::Wait if !plan.lost.is_empty() => format!(
                "{doing} {name} would lose {}; no changes were made.\n{moves}To accept the loss:\n  {}",
                if plan.keeps_data {
                    "redundancy"
                } else {
                    "data"
                },
                self.repeat(&plan.lost, if also_waits { "--queue" } else { "" })
            ),
            Verdict::Wait => format!(
                "the {noun} of {name} is blocked; no changes were made.\n{next}To queue the {noun}, so that it continues automatically once it is safe:\n  {}",
                self.repeat(&[], "--queue")
            ),
            Verdict::Refuse => format!(
                "cannot {verb} {name}; no changes were made.\n{}",
                next.trim_end()
            ),
        };
        let is_refused = plan.verdict == Verdict::Refuse;
        Err(Error::blocked(is_refused, reasons, message))
    }

    /// Continues only if the user types `word`.
    fn confirm(&self, io: &mut Io<'_>, warning: &str, word: &str) -> Result<(), Error> {
        self.session.obtain(Consent::Typed { warning, word }, io)
    }

    async fn begin(&mut self, machine: TalosMachine, io: &mut Io<'_>) -> Result<u8, Error> {
        self.plan(&machine, io).await?;
        if self.session.dry_run == DryRun::Client {
            let action = Action::DeleteMachine.audit(false);
            self.report(&machine, &action, "would be removed", io)
                .await?;
            return Ok(exit::DONE);
        }
        Box::pin(self.decided(machine, self.gated(), false, io)).await
    }

    async fn follow(&self, machine: &TalosMachine, io: &mut Io<'_>) -> Result<u8, Error> {
        if self.session.is_dry() {
            return Ok(exit::DONE);
        }
        if self.args.watch {
            return Box::pin(watch_machine(self.session, machine, io)).await;
        }
        io.hint("To watch:", ichor("status", &self.name).words("-w"));
        Ok(exit::DONE)
    }

    /// Handles a removal in progress: resumes it if it is held, and otherwise prints its status.
    async fn go_on(&mut self, machine: TalosMachine, io: &mut Io<'_>) -> Result<u8, Error> {
        let answers = consents_for(&machine);
        let keeps_data = machine
            .condition(REMOVAL_CONDITION)
            .is_some_and(|c| c.reason == BlockedReason::LocalData);
        if answers.is_empty() && !keeps_data && self.accepted.is_empty() {
            let action = Action::DeleteMachine.audit(false);
            let notice = self.result_line("is already being removed");
            let is_recorded = audit::recorded(self.session, &action, &machine, &notice, io).await?;
            if self.args.watch || is_recorded {
                return self.follow(&machine, io).await;
            }
            let around = Objects::around(self.session, &machine).await;
            let format = self.session.format(io);
            io.out_lines(removal::lines(&machine, &around.group(&machine), &format));
            return Ok(exit::DONE);
        }
        self.plan(&machine, io).await?;

        let name = &self.name;
        let warning = format!("The removal of {name} will resume, and the machine will be WIPED.");
        self.confirm(io, &warning, name)?;
        let wanted = |m: &TalosMachine| {
            let consents = consents_for(m).into_iter();
            Ok(consents.chain(self.data_loss(m)).collect())
        };
        let machine = self.annotate(machine, &wanted).await?;
        self.report(&machine, RESUME, "removal resumed", io).await?;
        self.follow(&machine, io).await
    }

    /// Builds the annotation that accepts data loss, keeping the claims that it already lists.
    fn data_loss(&self, machine: &TalosMachine) -> Option<(&'static str, String)> {
        let claims = extend_list(machine.annotation(names::ACCEPT_DATA_LOSS), &self.accepted);
        (!self.accepted.is_empty()).then_some((names::ACCEPT_DATA_LOSS, claims))
    }

    async fn cancel(&self, io: &mut Io<'_>) -> Result<u8, Error> {
        let machine = resources::machine(self.session, &self.name).await?;
        let judge = |m: &TalosMachine| {
            let name = name_of(&m.metadata);
            if !m.is_being_deleted() {
                return Err(Error::failed(format!(
                    "{name} is not being removed, so there is nothing to cancel"
                )));
            }
            if m.is_past_leave() {
                return Err(Error::refused(too_late(m, self.session)));
            }
            Ok(vec![(names::CANCEL_REMOVAL, "true".to_owned())])
        };

        // The write is conditional on the version just checked. A concurrent change causes a
        // conflict, and the check runs again.
        let machine = self.annotate(machine, &judge).await?;
        let result = if machine.is_past_return() {
            "cancellation requested"
        } else if self.session.is_dry() {
            "removal would be canceled"
        } else {
            "removal is being canceled"
        };
        self.report(&machine, CANCEL, result, io).await?;
        if machine.is_past_return() {
            io.note(&format!(
                "The irreversible step {} has started, and its outcome is not known yet. If the step had no effect, the removal is canceled within minutes. Otherwise the removal continues.",
                step(&machine)
            ));
        }
        if is_in_git(self.session, &machine).await {
            io.note(&format!("{} is managed from Git. Close any pull request that deletes the machine, because merging it would restart the removal.", self.name));
        }
        self.follow(&machine, io).await
    }
}

/// The lines of `advice`, each with its line break.
fn as_text(advice: Option<Advice>) -> String {
    let lines = advice.into_iter().flat_map(Advice::lines);
    lines.map(|line| line + "\n").collect()
}

/// Returns the annotations that resume a held removal, or none if it is not held.
fn consents_for(machine: &TalosMachine) -> Annotations {
    let mut answers = Vec::new();
    let held = machine
        .condition(REMOVAL_CONDITION)
        .is_some_and(|c| c.status == ConditionStatus::False && c.reason == BlockedReason::Held);
    let token = machine.removal().and_then(|r| r.hold.clone());
    if (held || token.is_some())
        && machine.reset().is_none()
        && !machine.consents(names::ALLOW_DELETE)
    {
        answers.push((names::ALLOW_DELETE, "true".to_owned()));
    }
    if let Some(token) = token
        && machine.annotation(names::CONTINUE_REMOVAL) != Some(&token)
    {
        answers.push((names::CONTINUE_REMOVAL, token));
    }
    answers
}

/// The removal's current step.
fn step(machine: &TalosMachine) -> &str {
    let removal = machine.removal();
    removal
        .and_then(|r| r.step.as_deref())
        .unwrap_or("LeaveEtcd")
}

fn too_late(machine: &TalosMachine, session: &Session) -> String {
    let what = if machine.is_control_plane() {
        "the machine has already left etcd"
    } else {
        "the reset has already been sent"
    };
    let name = name_of(&machine.metadata);
    let add = ichor("add", name)
        .flag("--address", &machine.spec.address)
        .flag("--role", machine.spec.role.as_str());
    format!(
        "cannot cancel the removal of {name}: {what} (step {}). To reuse the machine after the removal:\n  {add}{}",
        step(machine),
        session.here()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{control_plane, deleted, removal_condition};

    #[test]
    fn only_a_held_removal_needs_new_consent() {
        let mut machine = deleted(control_plane("cp-1"));
        assert!(consents_for(&machine).is_empty());
        removal_condition(&mut machine, ConditionStatus::False, "Held", "");
        assert_eq!(
            consents_for(&machine),
            [(names::ALLOW_DELETE, "true".to_owned())]
        );
        let status = machine.status.get_or_insert_default();
        status.removal.get_or_insert_default().hold = Some("t1".into());
        assert_eq!(
            consents_for(&machine),
            [
                (names::ALLOW_DELETE, "true".to_owned()),
                (names::CONTINUE_REMOVAL, "t1".to_owned())
            ]
        );
        machine.metadata.annotations = Some(
            [
                (names::ALLOW_DELETE.to_owned(), "true".to_owned()),
                (names::CONTINUE_REMOVAL.to_owned(), "t1".to_owned()),
            ]
            .into(),
        );
        assert!(consents_for(&machine).is_empty());
    }
}
