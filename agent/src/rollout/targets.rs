//! Selects the machines of a rolling operation.

use ichor_api::TalosOperation;
use ichor_api::operation::OperationPhase;
use ichor_api::target::MachineTarget;

use super::progress::describe;
use crate::cluster::error::PassError;
use crate::cluster::status::write;
use crate::engine::Outcome;
use crate::runtime::context::Context;
use crate::runtime::errors::is_conflict;

/// Stores the machines in their order, once. Later label changes have no effect.
pub async fn select(
    ctx: &Context,
    operation: &TalosOperation,
    target: &MachineTarget,
) -> Result<Outcome, PassError> {
    let names = if let Some(names) = &target.machines {
        names.clone()
    } else {
        let namespace = operation.metadata.namespace.as_deref().unwrap_or_default();
        let cluster = &operation.spec.cluster_ref.name;
        let all = ctx.reader.machines_of(namespace, cluster).await?;
        let selected = all.iter().filter(|m| m.spec.approved && target.includes(m));
        let mut selected: Vec<_> = selected
            .map(|m| (m.is_control_plane(), m.metadata.name.clone()))
            .collect();
        selected.sort();
        selected.into_iter().filter_map(|(_, name)| name).collect()
    };
    let written = write(&ctx.client, operation, |status| {
        let (phase, message) = if names.is_empty() {
            (
                OperationPhase::Failed,
                "the operation's target matches no approved TalosMachine",
            )
        } else {
            (OperationPhase::Pending, "")
        };
        let generation = operation.metadata.generation;
        describe(status, generation, phase, phase.as_str(), message);
        status.operation = operation.spec.operation().map(str::to_owned);
        status.progress = Some(format!("0/{}", names.len()));
        status.machines = names.into_iter().map(super::progress::pending).collect();
    });
    match written.await {
        Err(error) if !is_conflict(&error) => Err(error.into()),
        _ => Ok(Outcome::Again),
    }
}
