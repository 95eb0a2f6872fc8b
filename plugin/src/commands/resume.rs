//! `kubectl ichor resume MACHINE|OPERATION`: resumes a paused TalosOperation, or retries a
//! configuration change that was reverted after a failed boot.

mod cluster;
pub mod consent;
pub mod skip;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use ichor_api::machine::EntryState;
use ichor_api::operation::OperationPhase;
use ichor_api::{TalosOperation, names};
use ichor_diagnosis::objects;
use ichor_diagnosis::operation::reset_machine;
use ichor_text::shell::Command;
use serde_json::{Value, json};

use crate::actions::audit;
use crate::actions::changes::{self, Change, Filter};
use crate::args::complete::{complete_machine_or_node, complete_resume_target};
use crate::args::examples;
use crate::args::parse::{parse_machine_or_node, parse_named};
use crate::args::write::{OverrideFlag, WatchFlag, WriteFlags};
use crate::client::access;
use crate::client::kinds::{self, Kind, Named};
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::ui::output;
use crate::watch::work::Released;

/// Resume paused or held work
///
/// Also skips a machine in a rollout, or retries a failed configuration change.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = examples!("resume worker-1", "resume --skip worker-2", "resume tcp/inotify", "resume tcl/demo")
)]
pub struct ResumeArgs {
    /// A TalosMachine, a TalosOperation, a TalosCluster, or a TalosConfigPatch whose trial has failed. Optional if only one operation is paused
    #[arg(value_name = "NAME", value_parser = parse_resume_target, add = ArgValueCompleter::new(complete_resume_target))]
    pub target: Option<Target>,
    /// Continue a rollout without these machines. A machine that did not recover from its reboot requires the RBAC verb override
    #[arg(long, value_name = "MACHINE", value_delimiter = ',', value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
    pub skip: Vec<String>,
    /// Let other machines change although the machine NAME has not recovered from its last change. Requires the RBAC verb override
    #[arg(long, requires = "target", conflicts_with = "skip")]
    pub accept_loss: bool,
    #[command(flatten)]
    pub follow: WatchFlag,
    #[command(flatten)]
    pub git: OverrideFlag,
    #[command(flatten)]
    pub write: WriteFlags,
}

/// The object that `resume` acts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A TalosCluster.
    Cluster(String),
    /// A TalosOperation or a TalosMachine.
    Work(String),
    /// A TalosConfigPatch.
    Patch(String),
}

/// Resumes the cluster, operation or machine that `args` names.
pub async fn run(session: &Session, args: &ResumeArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    output::only(io.output, &output::CHANGES, "resume")?;
    let released = match (&args.target, &args.skip[..]) {
        (Some(Target::Work(name)), _) if args.accept_loss => {
            Box::pin(crate::commands::resume::consent::accept_loss(
                session,
                name,
                args.write.skips_prompts(),
                io,
            ))
            .await
        }
        _ if args.accept_loss => Err(Error::usage("--accept-loss applies only to a machine")),
        (None, []) => {
            let mut all = Filter::All.changes(session).await?;
            all.retain(|c| {
                c.operation().map(TalosOperation::phase) == Some(OperationPhase::Paused)
            });
            let Change { name, title, .. } =
                &changes::only(session, "resume", all, |_| true).await?;
            let title = ichor_text::printable(title);
            // An empty variable in a script must not resume anything.
            if !args.write.skips_prompts() {
                crate::actions::start::confirm(
                    &format!("Resume TalosOperation {name} ({title})?"),
                    io,
                )?;
            }
            Box::pin(work(session, name, io)).await
        }
        (Some(Target::Cluster(name)), []) => return Box::pin(whole(session, name, args, io)).await,
        (Some(Target::Cluster(_)), _) | (Some(Target::Patch(_)), [_, ..]) => Err(Error::usage(
            "--skip applies to a TalosOperation, not to a TalosCluster or a TalosConfigPatch",
        )),
        (Some(Target::Patch(name)), []) => Box::pin(patch(session, name, io)).await,
        (Some(Target::Work(name)), []) => match Box::pin(work(session, name, io)).await {
            Err(error) if error.is_missing() && resources::cluster(session, name).await.is_ok() => {
                return Box::pin(whole(session, name, args, io)).await;
            }
            resumed => resumed,
        },
        (target, machines) => {
            let name = match target {
                Some(Target::Work(name)) => Some(name.as_str()),
                _ => None,
            };
            Box::pin(skip::run(
                session,
                name,
                machines,
                args.write.skips_prompts(),
                io,
            ))
            .await
        }
    };
    released?.follow(session, args.follow.watch, io).await
}

async fn whole(
    session: &Session,
    name: &str,
    args: &ResumeArgs,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    match cluster::run(session, name, args, io).await? {
        exit::DONE => {
            Released::Cluster(name.to_owned())
                .follow(session, args.follow.watch, io)
                .await
        }
        failed => Ok(failed),
    }
}

/// Repeats the failed trials of a patch.
async fn patch(session: &Session, name: &str, io: &mut Io<'_>) -> Result<Released, Error> {
    let mut machines = resources::machines(session, Some(&session.namespace), None).await?;
    machines.retain(|machine| {
        let mut entries = ichor_machine_config::on_record(machine).iter();
        entries.any(|own| own.state == EntryState::Failed && own.patch == name)
    });
    let Some(last) = machines.last() else {
        return Err(Error::failed(format!(
            "nothing to resume: no trial of TalosConfigPatch {name} has failed"
        ))
        .hint("To see its state:", ichor("why", format!("tcp/{name}"))));
    };
    access::preflight_each(
        session,
        "talosmachines",
        "patch",
        machines.iter().skip(1).map(|m| name_of(&m.metadata)),
    )
    .await?;
    for machine in &machines {
        let patch = json!({"metadata": {"annotations": {names::RESUME: machine.failed_trial()}}});
        resources::patch(session, machine, patch).await?;
    }
    let tried: Vec<_> = machines.iter().map(|m| name_of(&m.metadata)).collect();
    let line = format!(
        "TalosConfigPatch {name} will be tried again on {}.",
        tried.join(", ")
    );
    audit::done(session, "resume", last, &line, io).await?;
    Ok(Released::Patch(
        last.spec.cluster_ref.name.clone(),
        name.to_owned(),
    ))
}

/// Resumes the work of the machine or operation called `name`.
async fn work(session: &Session, name: &str, io: &mut Io<'_>) -> Result<Released, Error> {
    let here = session.here();
    let operations = resources::operations(session, Some(&session.namespace)).await?;
    let named = operations.iter().find(|o| name_of(&o.metadata) == name);
    let machine = match resources::find_machine(session, name).await {
        Err(error) if error.is_not_found() || named.is_some() => None,
        machine => Some(machine?),
    };
    let name = machine.as_ref().map_or(name, |m| name_of(&m.metadata));
    let paused_at_machine = operations.iter().find(|operation| {
        let mut machines = operation.entries().iter();
        operation.phase() == OperationPhase::Paused && machines.any(|m| m.name == name)
    });
    if let Some(machine) = &machine
        && let Some(failure) = machine.boot_failure()
    {
        let patch = json!({"metadata": {"annotations": {names::RESUME: failure.boot_id}}});
        resources::patch(session, machine, patch).await?;
        // Resuming the reboot too would boot the next machine with the value that has just failed.
        let reboot = match paused_at_machine {
            Some(paused) => session.suggest("kubectl ichor resume", name_of(&paused.metadata), ""),
            None => format!("kubectl ichor reboot --pending{here}"),
        };
        let line = format!(
            "The configuration change that failed on {name} and was reverted will be tried again. To reboot machines with it:\n  {reboot}"
        );
        audit::done(session, "resume", machine, &line, io).await?;
        return Ok(Released::Machine(
            machine.spec.cluster_ref.name.clone(),
            name.to_owned(),
        ));
    }
    if let Some(operation) = paused_at_machine.or(named)
        && (hold(operation).is_some() || objects::is_paused_by_user(operation))
    {
        resources::patch(session, operation, resume_patch(operation)).await?;
        let line = format!(
            "talosoperation.{} {:?} resumed",
            names::GROUP,
            name_of(&operation.metadata)
        );
        audit::done(session, "resume", operation, &line, io).await?;
        return Ok(Released::Operation(name_of(&operation.metadata).to_owned()));
    }
    // A removal has no patch that could name it.
    if let Some(machine) = &machine
        && let Some(token) = machine.failed_trial()
    {
        let patch = json!({"metadata": {"annotations": {names::RESUME: token}}});
        resources::patch(session, machine, patch).await?;
        let line =
            format!("The configuration change whose trial failed on {name} will be tried again.");
        audit::done(session, "resume", machine, &line, io).await?;
        let cluster = machine.spec.cluster_ref.name.clone();
        return Ok(Released::Machine(cluster, name.to_owned()));
    }
    if let Some(machine) = named
        .filter(|o| !o.phase().is_over())
        .and_then(reset_machine)
    {
        return Err(Error::failed(format!(
            "cannot resume TalosOperation {name}: a reset follows the removal of its machine"
        ))
        .hint("To see how to continue it:", ichor("why", machine)));
    }
    let what = match (named.map(TalosOperation::phase), &machine) {
        (Some(phase), _) => format!(
            "cannot resume TalosOperation {name}: its phase is {}, not Paused",
            phase.as_str()
        ),
        (None, Some(_)) => format!(
            "nothing to resume: {name} has no paused operation and no reverted configuration"
        ),
        (None, None) if crate::actions::patch::get(session, name).await.is_ok() => {
            return Box::pin(patch(session, name, io)).await;
        }
        (None, None) => {
            let object = format!("TalosOperation, TalosMachine or TalosCluster {name}");
            return Err(Error::not_found(object, &session.namespace));
        }
    };
    Err(Error::failed(what).hint(
        "To list blocked operations:",
        Command::new("kubectl ichor why"),
    ))
}

fn hold(operation: &TalosOperation) -> Option<&str> {
    operation.status.as_ref()?.hold.as_deref()
}

/// Ends a user's pause, and acknowledges a failure. Its token cannot release a later failure.
pub(super) fn resume_patch(operation: &TalosOperation) -> Value {
    let mut annotations = json!({});
    if objects::is_paused_by_user(operation) {
        annotations[names::PAUSE] = Value::Null;
    }
    if let Some(token) = hold(operation) {
        annotations[names::RESUME] = token.into();
    }
    json!({"metadata": {"annotations": annotations}})
}

pub fn parse_resume_target(text: &str) -> Result<Target, String> {
    parse_named(text, kinds::STATUS).map(target)
}

/// A bare name selects a cluster only if no other object has that name.
fn target(Named { name, kind }: Named) -> Target {
    match kind {
        Some(Kind::Cluster) => Target::Cluster(name),
        Some(Kind::Patch) => Target::Patch(name),
        _ => Target::Work(name),
    }
}
