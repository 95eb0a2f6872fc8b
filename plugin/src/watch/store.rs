//! Keeps the objects of a watch current.

use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_k8s::Namespaced;
use kube::Resource;

use crate::client::objects::Objects;
use crate::client::resources::{name_of, namespace_of};
use crate::watch::stream::Change;

/// Everything that a frame can show.
#[derive(Default)]
pub struct Store {
    pub objects: Objects,
    /// The last state of the objects that were deleted during the watch.
    pub deleted: Objects,
}

/// The objects of one kind that a watch covers.
#[derive(Clone, Copy)]
pub enum Select<'a> {
    All,
    Name(&'a str),
    Cluster(&'a str),
}

/// A kind that can be watched.
pub trait Stored: Namespaced {
    fn within(objects: &mut Objects) -> &mut Vec<Self>;
}

impl Stored for TalosCluster {
    fn within(objects: &mut Objects) -> &mut Vec<Self> {
        &mut objects.clusters
    }
}

impl Stored for TalosMachine {
    fn within(objects: &mut Objects) -> &mut Vec<Self> {
        &mut objects.machines
    }
}

impl Stored for TalosOperation {
    fn within(objects: &mut Objects) -> &mut Vec<Self> {
        &mut objects.operations
    }
}

impl Stored for TalosConfigPatch {
    fn within(objects: &mut Objects) -> &mut Vec<Self> {
        &mut objects.patches
    }
}

fn key(object: &impl Resource) -> (&str, &str) {
    (namespace_of(object.meta()), name_of(object.meta()))
}

impl Store {
    pub(super) fn apply<K: Stored>(&mut self, select: Select<'_>, change: Change<K>) {
        self.objects.has_patches |= K::kind(&()) == TalosConfigPatch::kind(&());
        let (current, deleted) = (K::within(&mut self.objects), K::within(&mut self.deleted));
        if let Change::Applied(new) | Change::Gone(new) = &change {
            current.retain(|old| key(old) != key(new));
            deleted.retain(|old| key(old) != key(new));
        }
        match change {
            Change::All(listed) => {
                current.retain(|old| matches!(select, Select::Name(name) if name != key(old).1));
                current.extend(listed);
            }
            Change::Applied(new) => current.push(new),
            Change::Gone(old) => deleted.push(old),
            Change::Interrupted(_) => {}
        }
        current.sort_by(|a, b| key(a).cmp(&key(b)));
    }
}

/// The current copy of `object`. A recreated object with its name does not count.
pub fn current<'a, K: Resource>(all: &'a [K], object: &K) -> Option<&'a K> {
    all.iter()
        .find(|other| other.meta().uid == object.meta().uid)
}
