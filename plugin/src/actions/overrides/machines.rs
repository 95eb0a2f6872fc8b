//! Tells how far an override has reached the machines.

use ichor_api::cluster::OverrideRecord;
use ichor_api::overrides::digest;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_machine_config::{is_from_patch, on_record};
use serde_json::Value;

use crate::client::resources::name_of;
use crate::view::status;

/// `None` if the override changes no machine, or `object` has changed again.
pub fn progress(
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    record: &OverrideRecord,
    object: &Value,
) -> Option<String> {
    let is_current = if record.verb == "delete" {
        object.is_null() || object["metadata"]["uid"] == *record.uid
    } else {
        !object.is_null()
            && record
                .digests
                .iter()
                .all(|field| digest(&record.uid, &field.path, object) == field.after)
    };
    match record.kind.as_str() {
        _ if !is_current => None,
        "TalosConfigPatch" if record.verb == "delete" => {
            Some(deleted_patch(machines, &record.name))
        }
        "TalosConfigPatch" => Some(patch(&serde_json::from_value(object.clone()).ok()?)),
        "TalosMachine" if object.is_null() => Some("Removed".to_owned()),
        "TalosMachine" => Some(status::state(&serde_json::from_value(object.clone()).ok()?)),
        "TalosOperation" => {
            let operation: TalosOperation = serde_json::from_value(object.clone()).ok()?;
            Some(format!("{:?}", operation.phase()))
        }
        _ => upgrade(cluster, machines, record),
    }
}

fn deleted_patch(machines: &[TalosMachine], name: &str) -> String {
    // Once its removal is sent or staged, an entry no longer names its patch.
    let has_it = |machine: &&TalosMachine| {
        on_record(machine)
            .iter()
            .any(|entry| entry.patch.is_empty() || is_from_patch(entry, name))
    };
    match machines.iter().filter(has_it).count() {
        0 => "Removed".to_owned(),
        left => format!("{left} left"),
    }
}

fn upgrade(
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    record: &OverrideRecord,
) -> Option<String> {
    record.digests.iter().find(|field| {
        ["/version", "/installers", "/pins"]
            .iter()
            .any(|end| field.path.ends_with(end))
    })?;
    let plan = ichor_upgrade::plan(cluster, machines);
    if let Some(blocker) = plan.blockers.first() {
        return Some(blocker.reason.to_string());
    }
    let approved = machines.iter().filter(|machine| machine.spec.approved);
    let is_done = |machine: &&TalosMachine| {
        let mut planned = plan.hops.iter().flat_map(|hop| &hop.machines);
        !planned.any(|m| m.name == name_of(&machine.metadata))
    };
    let done = approved.clone().filter(is_done).count();
    Some(format!("{done}/{}", approved.count()))
}

fn patch(patch: &TalosConfigPatch) -> String {
    match &patch.status {
        Some(status) if status.observed_generation == patch.metadata.generation => format!(
            "{}/{}",
            status.applied.unwrap_or_default(),
            status.machines.len()
        ),
        _ => "Pending".to_owned(),
    }
}
