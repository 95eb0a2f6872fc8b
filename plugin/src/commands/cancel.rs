//! `kubectl ichor cancel`: cancels an operation, a removal or a join.

use ichor_api::conditions::JOINING;
use ichor_api::{TalosMachine, TalosOperation};
use ichor_diagnosis::operation::action;
use ichor_text::{abridged, printable};
use serde_json::json;

use super::{remove, upgrade};
use crate::cli::{CancelArgs, DryRun, Output, RemoveWriteArgs};
use crate::error::{Error, exit};
use crate::io::{Env, Io};
use crate::output;
use crate::propose::Change;
use crate::resources::{self, name_of};
use crate::session::Session;
use crate::target::{self, Found};
use crate::view::rollout::Machines;
use crate::write::plan::Action;

enum Work {
    Operation(Box<TalosOperation>),
    Removal(Box<TalosMachine>),
    Join(Box<TalosMachine>),
}

/// Cancels the named change, or the only unfinished one.
pub async fn run(
    session: &Session,
    args: &CancelArgs,
    output: Option<Output>,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(output, &output::CHANGES, "cancel")?;
    let work = Box::pin(find(session, args)).await?;
    let subject = match &work {
        Work::Operation(own) => format!("the {} {}", action(own), name_of(&own.metadata)),
        Work::Removal(own) => format!("the removal of {}", name_of(&own.metadata)),
        Work::Join(own) => format!("the join of {}", name_of(&own.metadata)),
    };
    let question = format!(
        "Cancel {subject} in namespace {} ({})?",
        session.namespace,
        printable(&session.place)
    );
    if !args.yes && args.dry_run == DryRun::None && io.is_interactive() && !io.confirm(&question) {
        return Err(Error::declined());
    }
    match work {
        Work::Operation(own) => operation(session, &own, args.dry_run, output, io).await,
        Work::Join(own) => Box::pin(join(session, &own, args, output, env, io)).await,
        Work::Removal(own) => {
            let args = RemoveWriteArgs {
                machines: vec![name_of(&own.metadata).to_owned()],
                yes: true,
                watch: false,
                wait: false,
                accept_data_loss: Vec::new(),
                dry_run: args.dry_run,
                again: false,
                before_replacement: false,
                reset: false,
            };
            Box::pin(remove::cancel(session, &args, output, env, io)).await
        }
    }
}

async fn find(session: &Session, args: &CancelArgs) -> Result<Work, Error> {
    let found = match &args.name {
        Some(name) => Some(Found::named(session, name).await?),
        None => None,
    };
    if let Some(Found::Operation(own)) = found {
        return Ok(Work::Operation(own));
    }
    let namespace = Some(session.namespace.as_str());
    let mut all = Vec::new();
    let mut resets = Vec::new();
    for machine in resources::machines(session, namespace, None).await? {
        let is_joining = machine.condition(JOINING).is_some()
            || (machine.spec.approved
                && machine.spec.join.is_some()
                && machine.identity().node_id.is_none());
        if found.iter().all(|own| own.has_machine(&machine))
            && (machine.is_being_deleted() || is_joining)
        {
            resets.extend(machine.reset().map(|reset| reset.operation.clone()));
            let work = if machine.is_being_deleted() {
                Work::Removal
            } else {
                Work::Join
            };
            all.push((
                format!("tm/{}", name_of(&machine.metadata)),
                work(machine.into()),
            ));
        }
    }
    let mut wider = None;
    let is_machine = matches!(found, Some(Found::Machine(_)));
    if all.is_empty() || !is_machine {
        for own in resources::operations(session, namespace).await? {
            let name = name_of(&own.metadata).to_owned();
            // The name of one machine must not cancel the rollout of all, and a routine backup is no change.
            let is_wider =
                is_machine && (own.entries().len() > 1 || own.kubernetes_target().is_some());
            let is_incidental = own.spec.etcd_snapshot.is_some() || resets.contains(&name);
            if !(own.phase().is_over() || own.is_being_deleted() || is_incidental)
                && found.iter().all(|found| found.has_operation(&own))
            {
                if is_wider {
                    wider = Some(name);
                } else {
                    all.push((name, Work::Operation(own.into())));
                }
            }
        }
    }
    if let Some(name) = wider.filter(|_| all.is_empty()) {
        return Err(Error::Failed {
            what: format!("nothing was canceled, because {name} also changes other machines"),
            next: format!(
                "To cancel it on all of them:\n  {}",
                session.suggest("kubectl ichor cancel", &name, "")
            ),
        });
    }
    target::only(session, "cancel", all).await
}

fn suffix(dry_run: DryRun) -> &'static str {
    match dry_run {
        DryRun::None => "",
        DryRun::Client => " (dry run)",
        DryRun::Server => " (server dry run)",
    }
}

async fn operation(
    session: &Session,
    operation: &TalosOperation,
    dry_run: DryRun,
    output: Option<Output>,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    if dry_run != DryRun::Client {
        resources::delete(session, operation, dry_run == DryRun::Server).await?;
    }
    let (name, is_over) = (name_of(&operation.metadata), operation.phase().is_over());
    let result = if is_over {
        "had already ended, and is dismissed"
    } else {
        "is being canceled"
    };
    let mut lines = vec![format!(
        "TalosOperation {name} {result}{}.",
        suffix(dry_run)
    )];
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
    output::changed(session, output, "cancel", operation, &lines.join("\n"), io).await?;
    Ok(exit::DONE)
}

async fn join(
    session: &Session,
    machine: &TalosMachine,
    args: &CancelArgs,
    output: Option<Output>,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (name, dry_run) = (name_of(&machine.metadata), args.dry_run != DryRun::None);
    if machine.is(JOINING)
        || machine.intent().is_some()
        || (machine.condition(JOINING).is_some() && machine.maintenance().is_none())
    {
        return Err(Error::Refused(format!(
            "cannot cancel the join of {name}, because the machine may already have its configuration. To remove and wipe it:\n  {}",
            session.suggest("kubectl ichor remove", name, "")
        )));
    }
    if ichor_diagnosis::advice::is_from_git(machine) {
        let changes = [
            Change {
                path: &["spec", "approved"],
                value: false.into(),
            },
            Change {
                path: &["spec", "rejected"],
                value: true.into(),
            },
        ];
        let request = upgrade::Request {
            action: Action::Reject,
            name,
            changes: &changes,
            base: None,
            summary: "",
            yes: args.yes,
            queue: false,
            override_asked: args.override_,
            dry_run,
        };
        return Box::pin(request.submit(session, None, output, env, io)).await;
    }
    if args.dry_run != DryRun::Client {
        // The agent records its request in the status before it sends the configuration.
        let version = &machine.metadata.resource_version;
        let patch = json!({"metadata": {"resourceVersion": version}, "spec": {"join": null, "replaceMember": null}});
        resources::try_patch(session, machine, patch, dry_run).await?;
    }
    let line = format!(
        "The join of {name} is canceled{}. The machine joins only after a new approval.",
        suffix(args.dry_run)
    );
    output::changed(session, output, "cancel", machine, &line, io).await?;
    Ok(exit::DONE)
}
