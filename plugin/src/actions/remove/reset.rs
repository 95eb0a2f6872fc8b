//! Plans and confirms a reset like a removal, then requests a TalosOperation.

use ichor_api::operation::{NodeAction, NodeOperation};
use ichor_api::{TalosMachine, TalosOperationSpec};

use super::{RemovalRequest, Remove};
use crate::actions::submit::{self, Submission};
use crate::actions::update::replaced;
use crate::client::access;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;

/// Wipes a machine and leaves its TalosMachine unapproved. Repeating the command resumes a reset.
pub async fn run(session: &Session, args: &RemovalRequest, io: &mut Io<'_>) -> Result<u8, Error> {
    session.require_terminal(io)?;
    let machine = super::named(session, &args.machines[0]).await?;
    let mut remove = Remove::new(session, args, &machine);
    if machine.is_being_deleted() && machine.reset().is_some() {
        return Box::pin(remove.go_on(machine, io)).await;
    }
    require_member(&machine)?;
    Box::pin(request(remove, machine, io)).await
}

fn require_member(machine: &TalosMachine) -> Result<(), Error> {
    let name = name_of(&machine.metadata);
    let cause = if machine.is_being_deleted() {
        "it is already being removed"
    } else if !machine.has_finalizer() || machine.identity().node_id.is_none() {
        "it is not approved or has not joined the cluster"
    } else {
        return Ok(());
    };
    Err(Error::refused(format!("cannot reset {name}: {cause}."))
        .hint("To see its state:", ichor("status", name)))
}

async fn request(
    mut remove: Remove<'_>,
    machine: TalosMachine,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (session, name) = (remove.session, remove.name.clone());
    let mut node = NodeOperation::new(&name, NodeAction::Reset, None);
    node.machine_ref.uid.clone_from(&machine.metadata.uid);
    let submission = Submission {
        session,
        spec: TalosOperationSpec {
            cluster_ref: machine.spec.cluster_ref.clone(),
            node: Some(node),
            ..TalosOperationSpec::default()
        },
        machines: std::slice::from_ref(&machine),
    };
    if let Some(existing) = submission.existing().await? {
        return Box::pin(submit::report(session, existing, submit::EXISTS, io)).await;
    }
    remove.plan(&machine, io).await?;
    submission.check_admission(io).await?;
    if !remove.accepted.is_empty() {
        access::preflight(session, "talosmachines", &name, &["patch"]).await?;
    }
    if session.is_dry() {
        return Box::pin(submission.report_dry_run(io)).await;
    }
    let question = format!(
        "The {} {name} in cluster {} ({}) will be drained, removed from the cluster and WIPED. Its TalosMachine stays, unapproved.",
        machine.spec.role, machine.spec.cluster_ref.name, session.place
    );
    remove.confirm(io, &question, &name)?;
    // The operation names its machine, which may have been recreated during the prompt.
    let current = resources::machine(session, &name).await?;
    if current.metadata.uid != machine.metadata.uid {
        return Err(replaced("TalosMachine", &name));
    }
    let operation = Box::pin(submission.request(io)).await?;
    // Consent that was stored first would stay after a failure, and apply to a later removal.
    // Until it is stored, the agent blocks the reset.
    let consent = |m: &TalosMachine| Ok(Vec::from_iter(remove.data_loss(m)));
    if let Err(error) = Box::pin(remove.annotate(machine.clone(), &consent)).await {
        return Err(Error::failed(format!(
            "the reset of {name} was requested, but the data loss was not accepted: {error}"
        ))
        .note("Run the command again."));
    }
    Box::pin(submit::report(session, operation, "created", io)).await
}
