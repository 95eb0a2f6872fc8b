//! Reconstructs the TalosMachines that are being recreated after a canceled removal.

use ichor_api::cluster::TakenBack;
use ichor_api::{TalosCluster, TalosMachine, names};
use kube::api::ObjectMeta;

/// The TalosMachine to recreate. It has no owner references, because the garbage collector would
/// delete it immediately if the owner were gone.
pub fn object(namespace: Option<&str>, entry: &TakenBack) -> TalosMachine {
    let mut machine = TalosMachine::new(&entry.name, entry.spec.clone());
    machine.metadata = ObjectMeta {
        name: Some(entry.name.clone()),
        namespace: namespace.map(str::to_owned),
        labels: Some(entry.labels.clone()),
        annotations: Some(entry.annotations.clone()),
        finalizers: entry
            .spec
            .approved
            .then(|| vec![names::MACHINE_FINALIZER.to_owned()]),
        ..ObjectMeta::default()
    };
    machine
}

/// `machines` plus those waiting to be recreated, so that their etcd members keep an owner.
pub fn with_taken_back(cluster: &TalosCluster, machines: &[TalosMachine]) -> Vec<TalosMachine> {
    let mut all = machines.to_vec();
    all.extend(taken_back(cluster, machines));
    all
}

/// The machines that are waiting to be recreated and are missing from `machines`.
pub fn taken_back(cluster: &TalosCluster, machines: &[TalosMachine]) -> Vec<TalosMachine> {
    let namespace = cluster.metadata.namespace.as_deref();
    let status = cluster.status.as_ref();
    let missing = status
        .into_iter()
        .flat_map(|status| &status.taken_back)
        .filter(|entry| {
            let is_there = |m: &TalosMachine| m.metadata.name.as_ref() == Some(&entry.name);
            !machines.iter().any(is_there)
        })
        .map(|entry| {
            let mut machine = object(namespace, entry);
            machine.metadata.uid = Some(entry.uid.clone());
            machine.status.get_or_insert_default().identity = Some(entry.identity.clone());
            machine
        });
    missing.collect()
}
