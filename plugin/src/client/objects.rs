//! Reads the objects from which every command derives the changes and their states.

use ichor_api::{TalosCluster, TalosConfigPatch, TalosHistory, TalosMachine, TalosOperation};
use ichor_diagnosis::{Group, group_all};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::client::resources::{self, namespace_of};
use crate::client::session::Session;
use crate::ui::error::Error;

#[derive(Default)]
pub struct Objects {
    pub clusters: Vec<TalosCluster>,
    pub machines: Vec<TalosMachine>,
    pub operations: Vec<TalosOperation>,
    pub patches: Vec<TalosConfigPatch>,
    /// If not, a patch that is missing may still exist.
    pub has_patches: bool,
    /// Why the operations or the patches are missing. A report shows the rest.
    pub unread: Option<Error>,
    pub leaderless_since: Option<Time>,
    /// Whether the clusters could not be listed.
    pub is_cluster_unknown: bool,
    /// Only the commands that show past changes, or advise an undo, read these.
    pub histories: Vec<TalosHistory>,
}

impl Objects {
    /// Reads one or all clusters of one or all namespaces, in one round trip.
    pub async fn read(
        session: &Session,
        namespace: Option<&str>,
        cluster: Option<&str>,
    ) -> Result<Self, Error> {
        let (leaderless_since, clusters, machines, operations, patches) = tokio::join!(
            resources::leaderless_since(session),
            resources::clusters(session, namespace, cluster),
            resources::machines(session, namespace, cluster),
            resources::operations(session, namespace),
            resources::patches(session, namespace),
        );
        let mut objects = Self {
            clusters: clusters?,
            machines: machines?,
            leaderless_since,
            ..Self::default()
        };
        match patches {
            Ok(patches) => (objects.patches, objects.has_patches) = (patches, true),
            // A role for operations need not include patches.
            Err(error) if error.is_forbidden() || error.is_not_found() => {}
            Err(error) => objects.unread = Some(error),
        }
        match operations {
            Ok(operations) => objects.operations = operations,
            Err(error) => objects.unread = Some(error),
        }
        Ok(objects)
    }

    /// Like [`Self::read`], with the histories if the caller can read them.
    pub async fn with_histories(
        session: &Session,
        namespace: Option<&str>,
        cluster: Option<&str>,
    ) -> Result<Self, Error> {
        let (histories, objects) = tokio::join!(
            resources::histories(session, namespace, cluster),
            Box::pin(Self::read(session, namespace, cluster)),
        );
        Ok(Self {
            histories: histories.unwrap_or_default(),
            ..objects?
        })
    }

    /// Reads the objects that are related to `machine`, as far as the caller can.
    pub async fn around(session: &Session, machine: &TalosMachine) -> Self {
        let namespace = Some(namespace_of(&machine.metadata));
        let cluster = Some(machine.spec.cluster_ref.name.as_str());
        let (clusters, machines, operations) = tokio::join!(
            resources::clusters(session, namespace, cluster),
            resources::machines(session, namespace, cluster),
            resources::operations(session, namespace),
        );
        let is_damaged = ichor_diagnosis::findings::damage(machine).is_some();
        let (patches, histories) = if is_damaged {
            tokio::join!(
                resources::patches(session, namespace),
                resources::histories(session, namespace, cluster),
            )
        } else {
            (Ok(Vec::new()), Ok(Vec::new()))
        };
        Self {
            histories: histories.unwrap_or_default(),
            has_patches: is_damaged && patches.is_ok(),
            patches: patches.unwrap_or_default(),
            is_cluster_unknown: clusters.is_err(),
            clusters: clusters.unwrap_or_default(),
            machines: machines.unwrap_or_default(),
            operations: operations.unwrap_or_default(),
            ..Self::default()
        }
    }

    /// The group of `machine`, which replaces its listed copy.
    pub fn group<'a>(&'a self, machine: &'a TalosMachine) -> Group<'a> {
        let others = self
            .machines
            .iter()
            .filter(|m| m.metadata.uid != machine.metadata.uid);
        let machines = others.chain([machine]);
        Group {
            is_cluster_unknown: self.is_cluster_unknown && self.clusters.is_empty(),
            patches: &self.patches,
            has_patches: self.has_patches,
            histories: &self.histories,
            ..group_all(&self.clusters, machines, &self.operations, None).swap_remove(0)
        }
    }

    /// The objects of the cluster `name`. A role that has only operations gets only those.
    pub fn cluster(&self, name: Option<&str>) -> Group<'_> {
        self.groups(name).pop().unwrap_or_else(|| Group {
            operations: self.operations.iter().collect(),
            ..Group::default()
        })
    }

    /// The objects of each cluster, or of the cluster `only`.
    pub fn groups(&self, only: Option<&str>) -> Vec<Group<'_>> {
        let mut groups = group_all(&self.clusters, &self.machines, &self.operations, only);
        for group in &mut groups {
            (group.patches, group.has_patches) = (&self.patches, self.has_patches);
            group.histories = &self.histories;
            group.leaderless_since.clone_from(&self.leaderless_since);
        }
        groups
    }
}
