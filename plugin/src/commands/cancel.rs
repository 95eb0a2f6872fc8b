//! `kubectl ichor cancel`: cancels an operation, a removal or a join.

use clap::Args;
use ichor_api::conditions::JOINING;
use ichor_api::history::ChangeType;
use ichor_api::{TalosMachine, TalosOperation};
use ichor_diagnosis::change::{Change, title};
use ichor_diagnosis::operation::{action, reset_machine};
use ichor_text::{abridged, printable};
use serde_json::json;

use crate::actions::audit;
use crate::actions::changes::{self, Filter};
use crate::actions::remove;
use crate::actions::update::update;
use crate::actions::write::Call;
use crate::actions::write::flow::GatedWrite;
use crate::args::cluster::OfFlag;
use crate::args::write::{OverrideFlag, WriteFlags};
use crate::args::{complete, examples, parse};
use crate::client::consent::Consent;
use crate::client::kinds::{self, Named};
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::Found;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::view::rollout::Machines;

/// Cancel an operation, a removal or a join
///
/// Machines that have already changed stay as they are. To return them too, use undo.
///
/// Canceling an operation deletes it. The name of one machine does not select a rollout of several. Canceling a join
/// removes `spec.join` or, if Git manages the machine, rejects the machine in a pull request. A join cannot be canceled
/// once the configuration may have been sent.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("cancel reboot-demo-x7k2p", "cancel worker-1"))]
#[command(mut_arg("of", |of| of.conflicts_with("name")))]
pub struct CancelArgs {
    /// A TalosOperation, a TalosCluster, or a machine by name, Node or address. Optional if only one change is unfinished
    #[arg(value_name = "NAME", value_parser = parse::named(kinds::STATUS), add = complete::change())]
    pub name: Option<Named>,
    #[command(flatten)]
    pub scope: OfFlag,
    #[command(flatten)]
    pub git: OverrideFlag,
    #[command(flatten)]
    pub write: WriteFlags,
}

/// Cancels the named change, or the only unfinished one.
pub async fn run(session: &Session, args: &CancelArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let filter = Filter::named(session, args.name.as_ref(), args.scope.of.as_deref()).await?;
    let (target, subject) = Box::pin(find(session, filter)).await?;
    let question = format!(
        "Cancel {} in namespace {} ({})?",
        printable(&subject),
        session.namespace,
        printable(&session.place)
    );
    session.obtain(Consent::Optional(&question), io)?;
    match target {
        Target::Operation(target) => operation(session, &target, io).await,
        Target::Machine(machine) if machine.is_being_deleted() => {
            Box::pin(remove::cancel(session, &machine, io)).await
        }
        Target::Machine(machine) => Box::pin(join(session, &machine, io)).await,
    }
}

enum Target {
    Operation(Box<TalosOperation>),
    Machine(Box<TalosMachine>),
}

/// The object whose work is canceled, and a description of that work.
async fn find(session: &Session, filter: Filter) -> Result<(Target, String), Error> {
    let filter = match filter {
        // An operation that has ended is dismissed.
        Filter::Object(Found::Operation(named)) => {
            let record =
                ichor_diagnosis::history::request(&named, &ichor_diagnosis::Group::default());
            let title = record.as_ref().map_or_else(|| action(&named), title);
            let subject = format!("{} ({title})", name_of(&named.metadata));
            return Ok((Target::Operation(named), subject));
        }
        Filter::Object(Found::Machine(machine)) if machine.is_being_deleted() => {
            let subject = format!("tm/{0} (removal of {0})", name_of(&machine.metadata));
            return Ok((Target::Machine(machine), subject));
        }
        filter => filter,
    };
    let objects = changes::read(session).await?;
    let mut all = filter.select(session, &objects);
    if let Filter::Object(Found::Machine(_)) = filter {
        let is_wider =
            |o: &TalosOperation| o.entries().len() > 1 || o.kubernetes_target().is_some();
        changes::prefer(&mut all, |c| c.record.type_ == ChangeType::Join);
        changes::prefer(&mut all, |c| c.operation.is_some_and(|o| !is_wider(o)));
        // The name of one machine must not cancel the rollout of all.
        if let Some(wide) = all.iter().find(|c| c.operation.is_some_and(is_wider)) {
            let name = &wide.record.name;
            return Err(Error::failed(format!(
                "nothing was canceled, because {name} also changes other machines"
            ))
            .hint("To cancel it on all of them:", ichor("cancel", name)));
        }
    }
    let has_others = all.iter().any(|c| !c.record.is_patch());
    let applies = |c: &Change<'_>| !has_others || !c.record.is_patch();
    let change = changes::only(session, "cancel", all, applies).await?;
    let subject = format!("{} ({})", change.argument(), title(&change.record));
    let group = objects.cluster(Some(change.cluster));
    // A running reset is the removal of its machine.
    let reset = change
        .operation
        .and_then(reset_machine)
        .and_then(|name| group.machine(name));
    let reset = reset.filter(|machine| machine.is_being_deleted());
    match (change.operation, reset, group.machine(&change.record.name)) {
        (Some(operation), None, _) => Ok((Target::Operation(operation.clone().into()), subject)),
        (_, Some(machine), _) | (_, _, Some(machine)) if !change.record.is_patch() => {
            Ok((Target::Machine(machine.clone().into()), subject))
        }
        _ => Err(filter.refuse_patch(session, "cancel", &change, &objects)),
    }
}

async fn operation(
    session: &Session,
    operation: &TalosOperation,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    resources::delete(session, operation).await?;
    let (name, is_over) = (name_of(&operation.metadata), operation.phase().is_over());
    let result = if is_over {
        "had already ended, and is dismissed"
    } else if session.is_dry() {
        "would be canceled"
    } else {
        "is being canceled"
    };
    let mut lines = vec![format!("TalosOperation {name} {result}.")];
    let Machines {
        done, in_flight, ..
    } = Machines::of(operation);
    if !is_over && !done.is_empty() {
        lines.push(format!(
            "These machines have already changed: {}",
            abridged(&done, 10)
        ));
    }
    if !is_over && !in_flight.is_empty() {
        lines.push("A machine that is already restarting is not interrupted.".to_owned());
    }
    if !is_over && operation.is_automatic() && operation.is_rollout() {
        lines.push(
            "The agent does not repeat the change until you edit it or resume the TalosCluster."
                .to_owned(),
        );
    }
    audit::done(session, "cancel", operation, &lines.join("\n"), io).await?;
    Ok(exit::DONE)
}

async fn join(session: &Session, machine: &TalosMachine, io: &mut Io<'_>) -> Result<u8, Error> {
    let name = name_of(&machine.metadata);
    let check = |machine: &TalosMachine| {
        if machine.is(JOINING)
            || machine.intent().is_some()
            || (machine.condition(JOINING).is_some() && machine.maintenance().is_none())
        {
            return Err(Error::refused(format!("cannot cancel the join of {name}, because the machine may already have its configuration.")).hint("To remove and wipe it:", ichor("remove", name)));
        }
        Ok(Some(json!({"spec": {"join": null, "replaceMember": null}})))
    };
    check(machine)?;
    if ichor_diagnosis::advice::is_from_git(machine) {
        let write = GatedWrite::new(session, Call::CancelJoin, name);
        return Ok(write.perform(io).await?.code);
    }
    // The agent records its request in the status before it sends the configuration.
    update(session, machine.clone(), check).await?;
    let line =
        format!("The join of {name} is canceled.\nThe machine joins only after a new approval.");
    audit::done(session, "cancel", machine, &line, io).await?;
    Ok(exit::DONE)
}
