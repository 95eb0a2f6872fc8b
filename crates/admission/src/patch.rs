//! Rules for a TalosConfigPatch.

use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_rules::deletion::list;

use crate::Violation;

/// Name of the rule that validates a patch's target.
pub const TARGET: &str = "target";

/// Named machines must not belong to another cluster. Missing machines cause only a warning, which
/// is returned, because a GitOps sync may create objects in any order. `find` looks up a machine.
pub fn named_machines<'m>(
    patch: &TalosConfigPatch,
    find: impl Fn(&str) -> Option<&'m TalosMachine>,
) -> Result<Option<String>, Violation> {
    let cluster = &patch.spec.cluster_ref.name;
    let mut missing = Vec::new();
    for name in patch.spec.target.machines.iter().flatten() {
        match find(name).map(|machine| &machine.spec.cluster_ref.name) {
            None => missing.push(name.clone()),
            Some(other) if other != cluster => {
                let message = format!(
                    "spec.target of TalosConfigPatch {} lists TalosMachine {name}, which belongs to TalosCluster {other}. The patch can target only machines of TalosCluster {cluster}",
                    patch.metadata.name.as_deref().unwrap_or_default(),
                );
                return Err(Violation::new(TARGET, "/spec/target", message));
            }
            Some(_) => {}
        }
    }
    let warning = "spec.target.machines lists names that match no TalosMachine yet";
    Ok((!missing.is_empty()).then(|| format!("{warning}: {}", list(&missing))))
}
