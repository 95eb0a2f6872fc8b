//! Selects the machines of a rolling operation.

use ichor_api::TalosOperation;
use ichor_api::operation::OperationPhase;
use ichor_api::rollout::natural_order;
use ichor_api::target::MachineTarget;
use kube::ResourceExt as _;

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
    let namespace = operation.metadata.namespace.as_deref().unwrap_or_default();
    let all = ctx
        .reader
        .machines_of(namespace, &operation.spec.cluster_ref.name)
        .await?;
    let names = if let Some(names) = &target.machines {
        names.clone()
    } else {
        let selected = all.iter().filter(|m| m.spec.approved && target.includes(m));
        let mut selected: Vec<_> = selected
            .map(|m| (m.is_control_plane(), m.name_any()))
            .collect();
        selected.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| natural_order(&a.1, &b.1)));
        selected.into_iter().map(|(_, name)| name).collect()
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
        // Only a machine that is removed later is skipped. An unknown name is probably a mistake.
        for entry in &mut status.machines {
            if !all
                .iter()
                .any(|m| m.metadata.name.as_ref() == Some(&entry.name))
            {
                entry.phase = OperationPhase::Failed;
                entry.message =
                    format!("TalosMachine {} does not exist in this cluster", entry.name);
            }
        }
    });
    match written.await {
        Err(error) if !is_conflict(&error) => Err(error.into()),
        _ => Ok(Outcome::Again),
    }
}
