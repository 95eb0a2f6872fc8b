//! Decodes the fields of stored Kubernetes objects that a restore needs.

use std::collections::BTreeMap;

use jiff::Timestamp;
use prost::Message;
use serde_json::Value;

/// Facts from the Kubernetes objects in a snapshot.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Objects {
    /// The UID of the namespace `kube-system`.
    pub cluster_uid: Option<String>,
    /// The Kubernetes CAs, in PEM.
    pub authorities: String,
    /// The last renewal of any Lease. Kubelets renew theirs every ten seconds.
    pub last_write: Option<Timestamp>,
    /// The PersistentVolumes of type `local` and `hostPath`.
    pub local_volumes: Vec<LocalVolume>,
    /// The names of PersistentVolumes that cannot be decoded.
    pub unreadable_volumes: Vec<String>,
    /// The TalosMachines that are being deleted, as `NAMESPACE/NAME`.
    pub pending_removals: Vec<String>,
}

/// A PersistentVolume in a Node's file system.
#[derive(Debug, PartialEq, Eq)]
pub struct LocalVolume {
    /// Its claim as `NAMESPACE/NAME`, or else its own name.
    pub name: String,
    /// Its path on the Node.
    pub path: String,
    /// The Nodes that it is restricted to by name. `None` if it can be on any.
    pub nodes: Option<Vec<String>>,
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    SystemNamespace,
    Authentication,
    Lease,
    Volume,
    Machine,
}

impl Kind {
    pub(super) fn of(path: &str) -> Option<Self> {
        Some(match path.strip_prefix("/registry/")?.split_once('/')? {
            ("namespaces", "kube-system") => Self::SystemNamespace,
            ("configmaps", "kube-system/extension-apiserver-authentication") => {
                Self::Authentication
            }
            ("leases", _) => Self::Lease,
            ("persistentvolumes", _) => Self::Volume,
            ("ichor.maesh.dev", rest) if rest.starts_with("talosmachines/") => Self::Machine,
            _ => return None,
        })
    }
}

impl Objects {
    /// `value` is `None` if it could not be decrypted. Returns `None` if the object adds nothing.
    pub(super) fn add(&mut self, kind: Kind, path: &str, value: Option<&[u8]>) -> Option<()> {
        let name = path.rsplit('/').next()?;
        match kind {
            Kind::SystemNamespace => {
                self.cluster_uid = Some(decode::<Namespace>(value?)?.metadata?.uid);
            }
            Kind::Authentication => {
                self.authorities = decode::<ConfigMap>(value?)?.data.remove("client-ca-file")?;
            }
            Kind::Lease => {
                let renewed = decode::<Lease>(value?)?.spec?.renew_time?;
                self.last_write = self
                    .last_write
                    .max(Timestamp::from_second(renewed.seconds).ok());
            }
            Kind::Volume => match value.and_then(decode::<Volume>) {
                Some(volume) => self.local_volumes.push(local_volume(name, volume.spec?)?),
                None => self.unreadable_volumes.push(name.to_owned()),
            },
            Kind::Machine => {
                let machine: Value = serde_json::from_slice(value?).ok()?;
                machine["metadata"]["deletionTimestamp"].as_str()?;
                self.pending_removals
                    .push(format!("{}/{name}", path.rsplit('/').nth(1)?));
            }
        }
        Some(())
    }
}

fn local_volume(name: &str, spec: VolumeSpec) -> Option<LocalVolume> {
    let named_nodes = |term: Term| {
        let is_name = |key: &str| matches!(key, "kubernetes.io/hostname" | "metadata.name");
        let mut requirements = term.expressions.into_iter().chain(term.fields);
        Some(
            requirements
                .find(|r| is_name(&r.key) && r.operator == "In")?
                .values,
        )
    };
    let (source, selector) = (
        spec.source?,
        spec.affinity.and_then(|affinity| affinity.required),
    );
    let nodes: Option<Vec<_>> =
        selector.and_then(|selector| selector.terms.into_iter().map(named_nodes).collect());
    Some(LocalVolume {
        name: spec.claim.map_or_else(
            || name.to_owned(),
            |claim| format!("{}/{}", claim.namespace, claim.name),
        ),
        path: source.local.or(source.host_path)?.path,
        nodes: nodes.map(|nodes| nodes.concat()),
    })
}

fn decode<T: Message + Default>(value: &[u8]) -> Option<T> {
    let envelope = Envelope::decode(value.strip_prefix(b"k8s\0")?).ok()?;
    T::decode(envelope.raw.as_slice()).ok()
}

#[derive(Message)]
struct Envelope {
    #[prost(bytes = "vec", tag = "2")]
    raw: Vec<u8>,
}

#[derive(Message)]
struct Namespace {
    #[prost(message, optional, tag = "1")]
    metadata: Option<Metadata>,
}

#[derive(Message)]
struct Metadata {
    #[prost(string, tag = "5")]
    uid: String,
}

#[derive(Message)]
struct ConfigMap {
    #[prost(btree_map = "string, string", tag = "2")]
    data: BTreeMap<String, String>,
}

#[derive(Message)]
struct Lease {
    #[prost(message, optional, tag = "2")]
    spec: Option<LeaseSpec>,
}

#[derive(Message)]
struct LeaseSpec {
    #[prost(message, optional, tag = "4")]
    renew_time: Option<Time>,
}

#[derive(Message)]
struct Time {
    #[prost(int64, tag = "1")]
    seconds: i64,
}

#[derive(Message)]
struct Volume {
    #[prost(message, optional, tag = "2")]
    spec: Option<VolumeSpec>,
}

#[derive(Message)]
struct VolumeSpec {
    #[prost(message, optional, tag = "2")]
    source: Option<VolumeSource>,
    #[prost(message, optional, tag = "4")]
    claim: Option<Reference>,
    #[prost(message, optional, tag = "9")]
    affinity: Option<Affinity>,
}

#[derive(Message)]
struct VolumeSource {
    #[prost(message, optional, tag = "3")]
    host_path: Option<Path>,
    #[prost(message, optional, tag = "20")]
    local: Option<Path>,
}

#[derive(Message)]
struct Path {
    #[prost(string, tag = "1")]
    path: String,
}

#[derive(Message)]
struct Reference {
    #[prost(string, tag = "2")]
    namespace: String,
    #[prost(string, tag = "3")]
    name: String,
}

#[derive(Message)]
struct Affinity {
    #[prost(message, optional, tag = "1")]
    required: Option<Selector>,
}

#[derive(Message)]
struct Selector {
    #[prost(message, repeated, tag = "1")]
    terms: Vec<Term>,
}

#[derive(Message)]
struct Term {
    #[prost(message, repeated, tag = "1")]
    expressions: Vec<Requirement>,
    #[prost(message, repeated, tag = "2")]
    fields: Vec<Requirement>,
}

#[derive(Message)]
struct Requirement {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    operator: String,
    #[prost(string, repeated, tag = "3")]
    values: Vec<String>,
}
