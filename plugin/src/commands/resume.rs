//! `kubectl ichor resume MACHINE|OPERATION`: resumes a paused TalosOperation, or retries a
//! configuration change that was reverted after a failed boot.

mod cluster;
pub mod consent;
pub mod skip;

use clap::Args;
use ichor_api::machine::EntryState;
use ichor_api::operation::OperationPhase;
use ichor_api::{TalosMachine, TalosOperation, names};
use ichor_diagnosis::change::title;
use ichor_diagnosis::holds::{HoldKind, Holder, release};
use ichor_diagnosis::objects::is_paused_by_user;
use ichor_diagnosis::operation::reset_machine;
use ichor_text::shell::Command;
use serde_json::Value;

use crate::actions::audit;
use crate::actions::changes::{self, Filter};
use crate::args::cluster::OfFlag;
use crate::args::write::GatedFlags;
use crate::args::{complete, examples, parse};
use crate::client::access;
use crate::client::consent::Consent;
use crate::client::kinds::{self, Kind, Named};
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::Found;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::watch::work;

/// Resume paused or held work
///
/// Also skips a machine in a rollout, or retries a failed configuration change.
///
/// For a machine, retries its reverted configuration change if it has one, and otherwise resumes its paused operation.
/// For `tcl/NAME`, lists and releases the work that is held after an etcd restore, which requires the verb `override`.
/// Without such work, resumes paused or canceled automatic rollouts and held upgrades, which requires `--override` if
/// that changes the spec of a cluster that Git manages.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = examples!("resume worker-1", "resume --skip worker-2", "resume tcp/inotify", "resume tcl/demo")
)]
#[command(mut_arg("of", |of| of.conflicts_with_all(["target", "skip"])))]
pub struct ResumeArgs {
    /// A TalosMachine, a TalosOperation, a TalosCluster, or a TalosConfigPatch whose trial has failed. Optional if only one operation is paused
    #[arg(value_name = "NAME", value_parser = parse::named(kinds::STATUS), add = complete::with_rollouts(kinds::MACHINE, kinds::STATUS))]
    pub target: Option<Named>,
    #[command(flatten)]
    pub scope: OfFlag,
    /// Continue a rollout without these machines. A machine that did not recover from its reboot requires the RBAC verb override
    #[arg(long, value_name = "MACHINE", value_delimiter = ',', value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE_OR_NODE))]
    pub skip: Vec<String>,
    /// Let other machines change although the machine NAME has not recovered from its last change. Requires the RBAC verb override
    #[arg(long, requires = "target", conflicts_with = "skip")]
    pub accept_loss: bool,
    #[command(flatten)]
    pub flags: GatedFlags,
}

/// Resumes the cluster, operation, machine or patch that `args` names.
pub async fn run(session: &Session, args: &ResumeArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let named = args.target.as_ref();
    let name = named.map(|n| n.name.as_str());
    let is_wide = named.is_some_and(|n| matches!(n.kind, Some(Kind::Cluster | Kind::Patch)));
    if args.accept_loss {
        let name = name.filter(|_| !is_wide);
        let name = name.ok_or_else(|| Error::usage("--accept-loss applies only to a machine"))?;
        let cluster = Box::pin(consent::accept_loss(session, name, io)).await?;
        return Box::pin(work::cluster(session, &cluster, None, io)).await;
    }
    if !args.skip.is_empty() {
        if is_wide {
            return Err(Error::usage(
                "--skip applies to a TalosOperation, not to a TalosCluster or a TalosConfigPatch",
            ));
        }
        let name = Box::pin(skip::run(session, name, &args.skip, io)).await?;
        return work::operation(session, &name, io).await;
    }
    match Filter::named(session, named, args.scope.of.as_deref()).await? {
        filter @ Filter::All(_) => {
            let objects = changes::read(session).await?;
            let mut all = filter.select(session, &objects);
            all.retain(|c| c.operation.map(TalosOperation::phase) == Some(OperationPhase::Paused));
            let record = changes::only(session, "resume", all, |_| true)
                .await?
                .record;
            let (name, title) = (&record.name, title(&record));
            // An empty variable in a script must not resume anything.
            let title = ichor_text::printable(&title);
            let question = format!("Resume TalosOperation {name} ({title})?");
            session.obtain(Consent::Required(&question), io)?;
            operation(session, &resources::operation(session, name).await?, io).await
        }
        Filter::Patch(name) => Box::pin(patch(session, &name, io)).await,
        Filter::Object(Found::Operation(found)) => operation(session, &found, io).await,
        Filter::Object(Found::Machine(found)) => Box::pin(machine(session, &found, io)).await,
        Filter::Object(Found::Cluster(found)) => {
            match Box::pin(cluster::run(session, &found, io)).await? {
                exit::DONE => {
                    Box::pin(work::cluster(session, name_of(&found.metadata), None, io)).await
                }
                failed => Ok(failed),
            }
        }
    }
}

/// Repeats the failed trials of a patch.
async fn patch(session: &Session, name: &str, io: &mut Io<'_>) -> Result<u8, Error> {
    let mut machines = resources::machines(session, Some(&session.namespace), None).await?;
    machines.retain(|machine| {
        let mut entries = ichor_machine_config::on_record(machine).iter();
        entries.any(|entry| entry.state == EntryState::Failed && entry.patch == name)
    });
    let Some(last) = machines.last() else {
        return Err(Error::failed(format!(
            "nothing to resume: no trial of TalosConfigPatch {name} has failed"
        ))
        .hint("To see its state:", ichor("why", format!("tcp/{name}"))));
    };
    let tried: Vec<_> = machines.iter().map(|m| name_of(&m.metadata)).collect();
    for name in &tried[1..] {
        access::preflight(session, "talosmachines", name, &["patch"]).await?;
    }
    for machine in &machines {
        let hold = Holder::Machine(machine).hold(HoldKind::Trial);
        resources::patch(session, machine, release(&hold)).await?;
    }
    let line = format!(
        "TalosConfigPatch {name} will be tried again on {}.",
        tried.join(", ")
    );
    audit::done(session, "resume", last, &line, io).await?;
    warn_if_observed(session, last, io).await;
    work::patches(session, &last.spec.cluster_ref.name, [name], io).await
}

/// Repeats a failed configuration change of `machine`, or resumes the operation that includes the machine.
async fn machine(session: &Session, machine: &TalosMachine, io: &mut Io<'_>) -> Result<u8, Error> {
    let name = name_of(&machine.metadata);
    let operations = resources::operations(session, Some(&session.namespace)).await?;
    let is_paused =
        |o: &&TalosOperation| o.phase() == OperationPhase::Paused && o.entry(name).is_some();
    let paused = operations.iter().find(is_paused);
    let [boot, trial] =
        [HoldKind::Boot, HoldKind::Trial].map(|kind| Holder::Machine(machine).hold(kind));
    let (hold, line) = match (boot, paused.filter(|o| is_stopped(o)), trial) {
        (Some(boot), ..) => {
            // Resuming the reboot too would boot the next machine with the value that has just failed.
            let reboot = match paused {
                Some(paused) => ichor("resume", name_of(&paused.metadata)),
                None => Command::new("kubectl ichor reboot --pending"),
            };
            let here = session.here();
            (
                boot,
                format!(
                    "The configuration change that failed on {name} and was reverted will be tried again. To reboot machines with it:\n  {reboot}{here}"
                ),
            )
        }
        (None, Some(paused), _) => return operation(session, paused, io).await,
        // A removal has no patch that could name it.
        (None, None, Some(trial)) => (
            trial,
            format!("The configuration change whose trial failed on {name} will be tried again."),
        ),
        (None, None, None) => {
            return Err(not_resumed(format!(
                "nothing to resume: {name} has no paused operation and no reverted configuration"
            )));
        }
    };
    resources::patch(session, machine, release([&hold])).await?;
    audit::done(session, "resume", machine, &line, io).await?;
    warn_if_observed(session, machine, io).await;
    work::cluster(session, &machine.spec.cluster_ref.name, Some(machine), io).await
}

async fn operation(
    session: &Session,
    operation: &TalosOperation,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (name, phase) = (name_of(&operation.metadata), operation.phase());
    if !is_stopped(operation) {
        let refusal = format!("cannot resume TalosOperation {name}");
        return Err(
            match reset_machine(operation).filter(|_| !phase.is_over()) {
                Some(machine) => Error::failed(format!(
                    "{refusal}: a reset follows the removal of its machine"
                ))
                .hint("To see how to continue it:", ichor("why", machine)),
                None => not_resumed(format!("{refusal}: its phase is {phase}, not Paused")),
            },
        );
    }
    resources::patch(session, operation, resume_patch(operation)).await?;
    let line = format!("talosoperation.{} {name:?} resumed", names::GROUP);
    audit::done(session, "resume", operation, &line, io).await?;
    work::operation(session, name, io).await
}

/// A role that can resume a machine may be unable to read its cluster, so a failed read is ignored.
async fn warn_if_observed(session: &Session, machine: &TalosMachine, io: &mut Io<'_>) {
    let name = &machine.spec.cluster_ref.name;
    if (resources::cluster(session, name).await).is_ok_and(|cluster| cluster.is_observed()) {
        io.hint(
            format!("Warning: the change waits, because TalosCluster {name} is in Observe mode. To see how to continue:"),
            ichor("why", name),
        );
    }
}

fn is_stopped(operation: &TalosOperation) -> bool {
    is_paused_by_user(operation) || !Holder::Operation(operation).holds().is_empty()
}

fn not_resumed(message: String) -> Error {
    Error::failed(message).hint(
        "To list blocked operations:",
        Command::new("kubectl ichor why"),
    )
}

/// Ends a user's pause, and acknowledges a failure.
pub(super) fn resume_patch(operation: &TalosOperation) -> Value {
    let mut patch = release(&Holder::Operation(operation).holds());
    if is_paused_by_user(operation) {
        patch["metadata"]["annotations"][names::PAUSE] = Value::Null;
    }
    patch
}
