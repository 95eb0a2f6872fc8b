//! Recreates a TalosMachine after a canceled removal, a reinstallation or a reset.
//!
//! Kubernetes cannot undo a deletion, so the object is deleted and a copy is created. The copy is
//! first saved in the TalosCluster's status, so that any leader can finish the work.
//!
//! The copy, in `status.takenBack`, keeps the record that a rollback needs.

use ichor_api::cluster::{RemovalOutcome, TakenBack, TalosClusterStatus};
use ichor_api::machine::{EntryState, MachineIdentity};
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_rules::taken_back::object;
use ichor_rules::unique::{Same, recorded_by};
use kube::api::Api;

use crate::error::PassError;
use crate::probe::facts::TargetFact;
use crate::runtime::context::Context;
use crate::runtime::errors::is_conflict;
use crate::runtime::failpoint;
use crate::runtime::requests::post_params;
use crate::status::{history, record_in_cluster, write};

/// Whether an annotation applies only to the removal that it was set for.
fn is_of_the_removal(annotation: &str) -> bool {
    annotation == names::ALLOW_LAST_WORKER || names::CONSENT_ANNOTATIONS.contains(&annotation)
}

/// The saved copy that represents `machine` until it is recreated.
fn entry(machine: &TalosMachine) -> TakenBack {
    let meta = &machine.metadata;
    let mut annotations = meta.annotations.clone().unwrap_or_default();
    annotations.retain(|key, _| !is_of_the_removal(key));
    let mut configuration = machine.status.clone().unwrap_or_default().configuration;
    // The removal interrupted these trials, so they are repeated.
    for entry in &mut configuration {
        if entry.state == EntryState::Tried {
            entry.state = EntryState::Sending;
        }
    }
    TakenBack {
        name: meta.name.clone().unwrap_or_default(),
        uid: meta.uid.clone().unwrap_or_default(),
        labels: meta.labels.clone().unwrap_or_default(),
        annotations,
        spec: machine.spec.clone(),
        identity: machine.identity(),
        configuration,
        left_behind: ichor_machine_config::remembered(machine).to_vec(),
        installation: machine.installation().cloned(),
    }
}

/// The saved copy for a canceled removal. Anyone may change `spec.address` during a removal, so the
/// recorded address is restored unless the machine responds at the new one.
fn taken_back(machine: &TalosMachine, target: &TargetFact) -> TakenBack {
    let mut entry = entry(machine);
    let answers = matches!(target, TargetFact::Answers(a)
        if Some(&a.node_id) == entry.identity.node_id.as_ref());
    if let Some(ran_at) = entry.identity.address.clone().filter(|_| !answers) {
        entry.spec.address = ran_at;
    }
    entry
}

/// Saves the copy that is created once the TalosMachine of a canceled removal is gone.
pub async fn record(
    ctx: &Context,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    target: &TargetFact,
) -> Result<TalosCluster, PassError> {
    let entry = taken_back(machine, target);
    let written = record_in_cluster(ctx, cluster, |status| {
        status.taken_back.retain(|other| other.name != entry.name);
        status.taken_back.push(entry.clone());
        history::add(status, machine, RemovalOutcome::TakenBack);
    })
    .await?;
    failpoint::hit("taken-back-recorded");
    Ok(written)
}

/// After a finished removal, saves an unapproved copy if the machine was reset or is to rejoin.
pub fn removed(status: &mut TalosClusterStatus, machine: &TalosMachine) {
    let mut entry = entry(machine);
    status.taken_back.retain(|other| other.uid != entry.uid);
    let wiped = history::outcome(machine) != RemovalOutcome::NotWiped;
    let reset_by = machine.reset().map(|reset| reset.operation.clone());
    if reset_by.is_some() || (wiped && machine.consents(names::JOIN_AGAIN)) {
        entry.annotations.remove(names::ETCD_MEMBER_ID);
        entry.spec.approved = false;
        entry.spec.join = None;
        entry.spec.replace_member = None;
        entry.identity = MachineIdentity {
            hardware_uuid: entry.identity.hardware_uuid,
            reset_by,
            ..MachineIdentity::default()
        };
        entry.configuration.clear();
        entry.left_behind.clear();
        entry.installation = None;
        status.taken_back.push(entry);
    }
}

/// The TalosOperation that reset `machine`. A recreated object has no status at first, so the saved
/// copy counts too. If the copy is dropped after `machine` was read, any write of `machine` conflicts.
pub fn reset_by(machine: &TalosMachine, cluster: &TalosCluster) -> Option<String> {
    machine.identity().reset_by.or_else(|| {
        let mut saved = cluster.status.as_ref()?.taken_back.iter();
        let copy = saved.find(|entry| machine.metadata.name.as_ref() == Some(&entry.name))?;
        copy.identity.reset_by.clone()
    })
}

/// Recreates the TalosMachines that are saved in the cluster's status.
pub async fn recreate_all(
    ctx: &Context,
    cluster: &TalosCluster,
) -> Result<TalosCluster, PassError> {
    let status = cluster.status.as_ref();
    let entries = status.map(|s| s.taken_back.clone()).unwrap_or_default();
    let mut done = Vec::new();
    for entry in entries {
        if recreate_one(ctx, cluster, &entry).await? {
            done.push(entry.uid);
        }
    }
    let written = write(&ctx.client, cluster, |status| {
        status.taken_back.retain(|entry| !done.contains(&entry.uid));
    });
    Ok(written.await?)
}

/// Whether nothing is left to do for `entry`.
async fn recreate_one(
    ctx: &Context,
    cluster: &TalosCluster,
    entry: &TakenBack,
) -> Result<bool, PassError> {
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let all = ctx.reader.list_all::<TalosMachine>().await?;
    let there = all.iter().find(|m| {
        m.metadata.namespace.as_deref() == Some(namespace)
            && m.metadata.name.as_ref() == Some(&entry.name)
    });
    let machine = match there {
        // The old object still exists.
        Some(machine) if machine.metadata.uid.as_ref() == Some(&entry.uid) => return Ok(false),
        // Another client, such as a GitOps controller, recreated it first.
        Some(machine) => machine.clone(),
        None => {
            let others = recorded_by(&object(None, entry), &entry.identity, &all);
            if let Some(record) = others.iter().find(|record| record.same == Same::Machine) {
                tracing::info!(
                    machine = entry.name,
                    other = record.of.metadata.name,
                    "not recreating the TalosMachine because another one manages the same machine"
                );
                return Ok(true);
            }
            let api: Api<TalosMachine> = Api::namespaced(ctx.client.clone(), namespace);
            match api.create(&post_params(), &object(None, entry)).await {
                Ok(created) => {
                    tracing::info!(machine = entry.name, "recreated the TalosMachine");
                    failpoint::hit("taken-back-created");
                    created
                }
                Err(kube::Error::Api(status)) if status.is_already_exists() => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
    };
    // Restore the saved identity, because a machine that is powered off cannot report it.
    let written = write(&ctx.client, &machine, |status| {
        let identity = status
            .identity
            .get_or_insert_with(|| entry.identity.clone());
        identity.reset_by.clone_from(&entry.identity.reset_by);
        if status.installation.is_none() && identity.node_id == entry.identity.node_id {
            status.installation.clone_from(&entry.installation);
        }
        if status.configuration.is_empty() && identity.node_id == entry.identity.node_id {
            status.configuration.clone_from(&entry.configuration);
            status.left_behind.clone_from(&entry.left_behind);
            if entry
                .configuration
                .iter()
                .any(|own| own.state == EntryState::Sending)
            {
                status.trial.get_or_insert_default().waiting = true;
            }
        }
    });
    match written.await {
        Ok(_) => Ok(true),
        Err(error) if is_conflict(&error) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use ichor_rules::taken_back::with_taken_back;
    use serde_json::json;

    use super::*;

    fn machine() -> TalosMachine {
        serde_json::from_value(json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
            "metadata": {
                "name": "cp-1", "namespace": "default", "uid": "old",
                "labels": {"rack": "7"},
                "annotations": {
                    "note": "kept",
                    names::ETCD_MEMBER_ID: "0000000000000001",
                    names::ALLOW_DELETE: "true",
                    names::CANCEL_REMOVAL: "true",
                    names::SKIP_RESET: "true",
                    names::ALLOW_LAST_WORKER: "true",
                },
                "finalizers": [names::MACHINE_FINALIZER, "somebody.example/else"],
                "ownerReferences": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "1"}],
            },
            "spec": {"clusterRef": {"name": "demo"}, "role": "controlplane", "approved": true, "address": "192.0.2.1"},
            "status": {"identity": {"hardwareUUID": "machine", "etcdMemberID": "0000000000000001"}},
        }))
        .unwrap()
    }

    fn cluster() -> TalosCluster {
        serde_json::from_value(json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosCluster",
            "metadata": {"name": "demo", "namespace": "default"},
            "spec": {"controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "t"}}},
        }))
        .unwrap()
    }

    fn silent() -> TargetFact {
        TargetFact::Silent { why: String::new() }
    }

    #[test]
    fn unreachable_address_is_replaced_by_the_recorded_one() {
        let mut old = machine();
        let identity = old
            .status
            .get_or_insert_default()
            .identity
            .as_mut()
            .unwrap();
        identity.address = Some("192.0.2.9".to_owned());
        identity.node_id = Some("node".to_owned());
        let there = TargetFact::Answers(Box::new(crate::probe::facts::Answer {
            node_id: "node".to_owned(),
            ..Default::default()
        }));
        assert_eq!(taken_back(&old, &silent()).spec.address, "192.0.2.9");
        assert_eq!(taken_back(&old, &there).spec.address, "192.0.2.1");
    }

    #[test]
    fn recreated_object_drops_the_removal_annotations() {
        let old = machine();
        let new = object(Some("default"), &taken_back(&old, &silent()));
        assert_eq!(new.spec, old.spec);
        assert_eq!(new.metadata.labels, old.metadata.labels);
        let annotations = new.metadata.annotations.unwrap();
        let kept: Vec<_> = annotations.keys().map(String::as_str).collect();
        assert_eq!(kept, [names::ETCD_MEMBER_ID, "note"]);
        assert_eq!(new.metadata.finalizers.unwrap(), [names::MACHINE_FINALIZER]);
        assert_eq!(new.metadata.owner_references, None);
        assert_eq!(new.metadata.uid, None);
    }

    #[test]
    fn a_reset_machine_is_recognized_before_its_new_object_has_a_status() {
        let mut old = machine();
        old.spec.join = Some("Any".to_owned());
        old.status.as_mut().unwrap().reset = Some(ichor_api::machine::ResetRequest {
            operation: "wipe".to_owned(),
            requested_by: "alice".to_owned(),
        });
        let mut cluster = cluster();
        let status = cluster.status.get_or_insert_default();
        removed(status, &old);
        let new = object(None, &status.taken_back[0]);
        assert!(!new.spec.approved && new.spec.join.is_none() && new.status.is_none());
        assert_eq!(reset_by(&new, &cluster).as_deref(), Some("wipe"));
    }

    #[test]
    fn machine_still_counts_while_it_waits_to_be_recreated() {
        let old = machine();
        let mut cluster = cluster();
        cluster.status.get_or_insert_default().taken_back = vec![taken_back(&old, &silent())];
        let all = with_taken_back(&cluster, &[]);
        assert_eq!(all.len(), 1);
        assert_eq!(all[0].identity(), old.identity());
        assert!(ichor_rules::count::counts_as_approved(&all[0]));
        let all = with_taken_back(&cluster, std::slice::from_ref(&old));
        assert_eq!(all.len(), 1);
        assert!(all[0].consents(names::CANCEL_REMOVAL));
    }
}
