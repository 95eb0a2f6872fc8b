//! `kubectl ichor cancel`: cancels an operation, a removal or a join.

use clap::Args;
use clap_complete::ArgValueCompleter;
use ichor_api::conditions::JOINING;
use ichor_api::{TalosMachine, TalosOperation};
use ichor_text::{abridged, printable};
use serde_json::json;

use crate::actions::changes::{self, Change, Filter, Work};
use crate::actions::remove;
use crate::actions::update::update;
use crate::actions::write::flow::Call;
use crate::actions::{audit, upgrade};
use crate::args::complete::complete_change;
use crate::args::examples;
use crate::args::parse::parse_status_target;
use crate::args::write::{OverrideFlag, WriteFlags};
use crate::client::kinds::Named;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::Found;
use crate::git;
use crate::plan::write::Action;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::ui::output;
use crate::view::history::title_of;
use crate::view::rollout::Machines;

/// Cancel an operation, a removal or a join
///
/// Machines that have already changed stay as they are. To return them too, use undo.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("cancel reboot-demo-x7k2p", "cancel worker-1"))]
pub struct CancelArgs {
    /// A TalosOperation, a TalosCluster, or a machine by name, Node or address. Optional if only one change is unfinished
    #[arg(value_name = "NAME", value_parser = parse_status_target, add = ArgValueCompleter::new(complete_change))]
    pub name: Option<Named>,
    #[command(flatten)]
    pub git: OverrideFlag,
    #[command(flatten)]
    pub write: WriteFlags,
}

/// Cancels the named change, or the only unfinished one.
pub async fn run(session: &Session, args: &CancelArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    output::only(io.output, &output::CHANGES, "cancel")?;
    let filter = Filter::named(session, args.name.as_ref()).await?;
    let change = Box::pin(find(session, &filter)).await?;
    let question = format!(
        "Cancel {} ({}) in namespace {} ({})?",
        change.argument(),
        printable(&change.title),
        session.namespace,
        printable(&session.place)
    );
    let asks = !args.write.yes && !session.is_dry() && io.is_interactive();
    match change.work {
        Work::Patch { .. } => Err(filter.refuse_patch(session, "cancel", &change)),
        _ if asks && !io.confirm(&question) => Err(Error::declined()),
        Work::Operation(own) => operation(session, &own, io).await,
        Work::Join(own) => Box::pin(join(session, &own, args, io)).await,
        Work::Removal => Box::pin(remove::cancel(session, change.name, io)).await,
    }
}

async fn find(session: &Session, filter: &Filter) -> Result<Change, Error> {
    // An operation that has ended is dismissed.
    if let Filter::Object(Found::Operation(named)) = filter {
        return Ok(Change {
            cluster: named.spec.cluster_ref.name.clone(),
            name: name_of(&named.metadata).to_owned(),
            title: title_of(named, &ichor_diagnosis::Group::default()),
            work: Work::Operation(named.clone()),
        });
    }
    if let Filter::Object(Found::Machine(machine)) = filter
        && machine.is_being_deleted()
    {
        let name = name_of(&machine.metadata).to_owned();
        return Ok(Change {
            cluster: machine.spec.cluster_ref.name.clone(),
            title: format!("removal of {name}"),
            name,
            work: Work::Removal,
        });
    }
    let mut all = filter.changes(session).await?;
    if let Filter::Object(Found::Machine(_)) = filter {
        let is_wider =
            |o: &TalosOperation| o.entries().len() > 1 || o.kubernetes_target().is_some();
        changes::prefer(&mut all, |c| {
            matches!(c.work, Work::Removal | Work::Join(_))
        });
        changes::prefer(&mut all, |c| c.operation().is_some_and(|o| !is_wider(o)));
        // The name of one machine must not cancel the rollout of all.
        if let Some(Change { name, .. }) = all.iter().find(|c| c.operation().is_some_and(is_wider))
        {
            return Err(Error::failed(format!(
                "nothing was canceled, because {name} also changes other machines"
            ))
            .hint("To cancel it on all of them:", ichor("cancel", name)));
        }
    }
    changes::only(session, "cancel", all, |_| true).await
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

async fn join(
    session: &Session,
    machine: &TalosMachine,
    args: &CancelArgs,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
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
        let changes = [
            git::Change {
                path: &["spec", "approved"],
                value: false.into(),
            },
            git::Change {
                path: &["spec", "rejected"],
                value: true.into(),
            },
        ];
        let call = Call {
            versions: &changes,
            silent: args.write.yes,
            override_asked: args.git.override_,
            ..Call::new(session, Action::Reject, name)
        };
        return Box::pin(upgrade::submit(call, None, false, io)).await;
    }
    // The agent records its request in the status before it sends the configuration.
    update(session, machine.clone(), check).await?;
    let line =
        format!("The join of {name} is canceled.\nThe machine joins only after a new approval.");
    audit::done(session, "cancel", machine, &line, io).await?;
    Ok(exit::DONE)
}
