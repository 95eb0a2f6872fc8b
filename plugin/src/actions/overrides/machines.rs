//! Tells how far an override has reached the machines.

use ichor_api::cluster::OverrideRecord;
use ichor_api::overrides::digest;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_machine_config::{is_from_patch, on_record};
use serde_json::Value;

use crate::client::resources::{self, name_of, namespace_of};
use crate::client::session::Session;
use crate::view::status;

/// A cluster and its machines.
pub struct Fleet<'c> {
    cluster: &'c TalosCluster,
    machines: Vec<TalosMachine>,
}

impl<'c> Fleet<'c> {
    pub async fn read(session: &Session, cluster: &'c TalosCluster) -> Option<Self> {
        let machines = resources::machines(
            session,
            Some(namespace_of(&cluster.metadata)),
            Some(name_of(&cluster.metadata)),
        )
        .await
        .ok()?;
        Some(Self { cluster, machines })
    }

    /// `None` if the override changes no machine, or `object` has changed again.
    pub fn progress(&self, record: &OverrideRecord, object: &Value) -> Option<String> {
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
            "TalosConfigPatch" if record.verb == "delete" => Some(self.deleted_patch(&record.name)),
            "TalosConfigPatch" => Some(patch(&serde_json::from_value(object.clone()).ok()?)),
            "TalosMachine" if object.is_null() => Some("Removed".to_owned()),
            "TalosMachine" => Some(status::state(&serde_json::from_value(object.clone()).ok()?)),
            "TalosOperation" => Some(format!(
                "{:?}",
                serde_json::from_value::<TalosOperation>(object.clone())
                    .ok()?
                    .phase()
            )),
            _ => self.upgrade(record),
        }
    }

    fn deleted_patch(&self, name: &str) -> String {
        // Once its removal is sent or staged, an entry no longer names its patch.
        let has_it = |machine: &&TalosMachine| {
            on_record(machine)
                .iter()
                .any(|own| own.patch.is_empty() || is_from_patch(own, name))
        };
        match self.machines.iter().filter(has_it).count() {
            0 => "Removed".to_owned(),
            left => format!("{left} left"),
        }
    }

    fn upgrade(&self, record: &OverrideRecord) -> Option<String> {
        record.digests.iter().find(|field| {
            ["/version", "/installers", "/pins"]
                .iter()
                .any(|end| field.path.ends_with(end))
        })?;
        let plan = ichor_upgrade::plan(self.cluster, &self.machines);
        if let Some(blocker) = plan.blockers.first() {
            return Some(blocker.reason.to_string());
        }
        let approved = self.machines.iter().filter(|machine| machine.spec.approved);
        let is_done = |machine: &&TalosMachine| {
            !plan
                .hops
                .iter()
                .flat_map(|hop| &hop.machines)
                .any(|m| m.name == name_of(&machine.metadata))
        };
        Some(format!(
            "{}/{}",
            approved.clone().filter(is_done).count(),
            approved.count()
        ))
    }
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
