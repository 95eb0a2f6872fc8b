//! Identifies a TalosMachine across reads.

use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_k8s::reader::ReadError;
use ichor_lock::{LeaseKey, Operation};
use kube::ResourceExt as _;

use crate::runtime::context::Context;

pub struct Key {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub cluster: String,
}

impl Key {
    // The purposes for which a machine takes the cluster lock, as stored in the Lease.
    pub const REMOVAL: &str = "removal";
    pub const JOIN: &str = "join";
    /// The lock purpose of `ichor-agent defrag`.
    pub const DEFRAG: &'static str = "defrag";
    /// The lock purpose of `ichor-agent rotate-ca`.
    pub const ROTATE_CA: &'static str = "rotate-ca";
    pub const CONFIGURE: &str = "configure";

    pub fn of(machine: &TalosMachine) -> Self {
        Self {
            namespace: machine.namespace().unwrap_or_default(),
            name: machine.name_any(),
            uid: machine.uid().unwrap_or_default(),
            cluster: machine.spec.cluster_ref.name.clone(),
        }
    }

    /// The lock holder for work on this machine.
    pub fn operation(&self, purpose: &str) -> Operation {
        Operation {
            kind: "TalosMachine".into(),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            purpose: purpose.into(),
        }
    }

    pub fn find(&self, machines: &[TalosMachine]) -> Option<TalosMachine> {
        let is_same = |m: &&TalosMachine| m.metadata.uid.as_ref() == Some(&self.uid);
        machines.iter().find(is_same).cloned()
    }

    pub async fn read_cluster(&self, ctx: &Context) -> Result<Option<TalosCluster>, ReadError> {
        ctx.reader.get(&self.namespace, &self.cluster).await
    }
}

/// The Lease that locks the machine's cluster.
pub fn lock_of(machine: &TalosMachine) -> LeaseKey {
    let namespace = machine.metadata.namespace.clone().unwrap_or_default();
    LeaseKey::new(namespace, names::lease_name(&machine.spec.cluster_ref.name))
}
