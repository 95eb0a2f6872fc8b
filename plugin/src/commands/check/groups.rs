//! Divides the input into the sets of manifests that can be applied to one Kubernetes cluster.

use std::collections::{BTreeMap, BTreeSet};

use ichor_k8s::json::text;

use crate::git::local::Manifest;

/// Manifests that are reviewed together: those of the earlier revision, and those of the later one.
#[derive(Default)]
pub struct Group<'m>(pub [Vec<&'m Manifest>; 2]);

impl<'m> Group<'m> {
    fn all(&self) -> impl Iterator<Item = &'m Manifest> {
        self.0.iter().flatten().copied()
    }

    fn has_cluster(&self) -> bool {
        self.all()
            .any(|manifest| manifest.object["kind"] == "TalosCluster")
    }

    /// The names of the TalosClusters that the manifests define or refer to.
    fn clusters(&self) -> BTreeSet<&'m str> {
        let name = |manifest: &'m Manifest| match text(&manifest.object, "/kind") {
            "TalosCluster" => text(&manifest.object, "/metadata/name"),
            _ => text(&manifest.object, "/spec/clusterRef/name"),
        };
        self.all().map(name).collect()
    }

    /// Whether both groups define the same object in one revision.
    fn clashes(&self, other: &Self) -> bool {
        let keys = |all: &[&'m Manifest]| -> BTreeSet<_> {
            let fields = ["/kind", "/metadata/namespace", "/metadata/name"];
            all.iter()
                .map(|m| fields.map(|field| text(&m.object, field)))
                .collect()
        };
        let mut revisions = self.0.iter().zip(&other.0);
        revisions.any(|(ours, theirs)| !keys(ours).is_disjoint(&keys(theirs)))
    }
}

/// Each argument or kustomization is a group, unless it adds objects to the cluster of another.
pub fn of<'m>(revisions: [Vec<&'m Manifest>; 2]) -> Vec<Group<'m>> {
    let mut sources = BTreeMap::<&str, Group<'m>>::new();
    for (revision, manifests) in revisions.into_iter().enumerate() {
        for manifest in manifests {
            sources.entry(&manifest.source).or_default().0[revision].push(manifest);
        }
    }
    let mut sources: Vec<_> = sources.into_values().collect();
    sources.sort_by_key(|source| !source.has_cluster());
    let mut groups: Vec<Group<'m>> = Vec::new();
    for source in sources {
        let is_related = |group: &Group<'m>| !group.clusters().is_disjoint(&source.clusters());
        // A misspelled name of a cluster is noticed only beside that cluster.
        let is_stray = !source.has_cluster() && !groups.iter().any(is_related);
        let found = groups
            .iter()
            .position(|g| (is_stray || is_related(g)) && !g.clashes(&source));
        match found {
            Some(index) => {
                for (all, more) in groups[index].0.iter_mut().zip(source.0) {
                    all.extend(more);
                }
            }
            None => groups.push(source),
        }
    }
    groups
}
