//! Refuses to delete a Namespace that has the label `ichor.maesh.dev/guard: "true"` and contains
//! TalosMachines.

use ichor_api::{TalosMachine, names};
use ichor_rules::deletion::list;
use ichor_text::count;
use ichor_text::shell::Command;

use crate::answer::{Admitted, Refusal};
use crate::judge::Judge;
use crate::objects;
use crate::review::{Operation, Request};

/// The rule's name.
pub const NAMESPACE_GUARD: &str = "namespace-guard";

/// Validates the deletion of a Namespace.
pub async fn judge(judge: &Judge, request: &Request) -> Result<Admitted, Refusal> {
    if request.operation != Operation::Delete {
        return Ok(Admitted::default());
    }
    let namespace: serde_json::Value = request.stored()?;
    let guarded = namespace["metadata"]["labels"][names::GUARD_LABEL] == "true";
    if !guarded || objects::is_being_deleted(&namespace) {
        return Ok(Admitted::default());
    }
    let name = request.name();
    let machines = match judge.reader.list::<TalosMachine>(name, None).await {
        // The CRDs are missing because Ichor was uninstalled, so there are no machines.
        Err(error) if error.is_undefined() => Vec::new(),
        other => other?,
    };
    if machines.is_empty() {
        return Ok(Admitted::default());
    }
    let mut held: Vec<String> = machines
        .into_iter()
        .filter_map(|machine| machine.metadata.name)
        .collect();
    held.sort();
    let unguard = Command::new("kubectl label")
        .object("ns", name)
        .arg(format_args!("{}-", names::GUARD_LABEL));
    Err(Refusal::rule(
        NAMESPACE_GUARD,
        format!(
            "Namespace {name} contains {} ({}), and deleting a namespace neither drains nor wipes machines. \
             To keep the machines running, delete their TalosClusters first, with deletionPolicy: Orphan. Or turn off this protection: {unguard}",
            count(held.len(), "TalosMachine"),
            list(&held),
        ),
    ))
}
