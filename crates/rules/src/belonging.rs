//! Determines which TalosCluster manages a machine, and detects duplicate TalosClusters.
//!
//! Talos reports no etcd cluster ID, so two TalosClusters are duplicates if they share a member ID.

use ichor_api::machine::MachineIdentity;
use ichor_api::{TalosCluster, TalosMachine, names};

use crate::etcd::Members;

/// The relationship between a machine and the TalosCluster that it refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Belonging {
    /// The cluster governs the machine, and every rule applies.
    Governed,
    /// The machine's recorded cluster is being torn down, rather than scaled down.
    TearingDown,
    /// No cluster has that name. Ichor does not touch the machine.
    Missing,
    /// A different cluster now has that name. Ichor does not touch the machine.
    Replaced {
        /// The UID of the current cluster.
        uid: String,
    },
}

/// Compares `cluster`, the current object that `machine.spec.clusterRef` names, with the cluster
/// UID that the machine recorded.
///
/// A cluster with another UID counts as the same if it lists the machine's etcd member
/// ([`same_etcd`]), or if the annotation `ichor.maesh.dev/adopt-cluster` names it. A machine
/// without a recorded cluster is governed by the current one.
pub fn belonging(machine: &TalosMachine, cluster: Option<&TalosCluster>) -> Belonging {
    let Some(cluster) = cluster else {
        return Belonging::Missing;
    };
    let uid = cluster.metadata.uid.clone().unwrap_or_default();
    let identity = machine.identity();
    let Some(recorded) = &identity.cluster_uid else {
        return Belonging::Governed;
    };
    let same = *recorded == uid
        || machine.annotation(names::ADOPT_CLUSTER) == Some(uid.as_str())
        || same_etcd(&identity, cluster);
    match (same, cluster.is_torn_down()) {
        (false, _) => Belonging::Replaced { uid },
        (true, true) => Belonging::TearingDown,
        (true, false) => Belonging::Governed,
    }
}

/// Whether `cluster` lists the etcd member in `identity`. The Talos API does not report an etcd
/// cluster ID.
pub fn same_etcd(identity: &MachineIdentity, cluster: &TalosCluster) -> bool {
    let etcd = cluster.status.as_ref().and_then(|s| s.etcd.as_ref());
    etcd.zip(identity.etcd_member_id.as_ref())
        .is_some_and(|(etcd, id)| etcd.members.iter().any(|m| m.id == *id))
}

/// A message if an older one of `clusters` reports the etcd cluster with the members `own`, which
/// blocks disruptive operations on `cluster`.
///
/// Talos reports no etcd cluster ID, but members that joined have unique IDs. The first member's ID
/// is derived from its address, which two sites may share.
pub fn duplicate_of(
    clusters: &[TalosCluster],
    cluster: &TalosCluster,
    own: &Members,
) -> Option<String> {
    let age = |c: &TalosCluster| {
        let created = c.metadata.creation_timestamp.as_ref().map(|t| t.0);
        (created, c.metadata.uid.clone())
    };
    let same_etcd = |other: &&TalosCluster| {
        let etcd = other.status.as_ref().and_then(|s| s.etcd.as_ref());
        let ids = own.all.iter().map(|m| names::format_etcd_id(m.listed.id));
        let shared = ids
            .filter(|id| etcd.is_some_and(|e| e.members.iter().any(|m| m.id == *id)))
            .count();
        shared > 0 && shared >= own.all.len().min(2)
    };
    let mut older = clusters.iter().filter(|other| age(other) < age(cluster));
    older.find(same_etcd).map(|other| {
        format!(
            "operations are blocked because the older TalosCluster {}/{} manages the same etcd members. Delete one of the two TalosClusters with deletionPolicy Orphan, which leaves the machines running",
            other.metadata.namespace.as_deref().unwrap_or_default(),
            other.metadata.name.as_deref().unwrap_or_default()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::ListedMember;
    use crate::testing::{control_plane, time};
    use ichor_api::cluster::{
        ControlPlaneSpec, EtcdMemberStatus, EtcdStatus, TalosSpec, TeardownStatus,
    };
    use ichor_api::{SecretReference, TalosClusterSpec};
    use std::collections::BTreeMap;

    const MEMBER: &str = "0000000000000001";

    fn cluster(uid: &str) -> TalosCluster {
        let mut cluster = TalosCluster::new(
            "demo",
            TalosClusterSpec {
                mode: None,
                control_plane: ControlPlaneSpec { count: 3 },
                workers: None,
                schedulable: ichor_api::cluster::Schedulable::Auto,
                approval: ichor_api::cluster::Approval::Relaxed,
                gitops: None,
                kubernetes: None,
                talos: TalosSpec {
                    credentials_secret_ref: SecretReference { name: "t".into() },
                    config_secret_ref: None,
                    version: None,
                    pins: Vec::new(),
                },
                deletion_policy: ichor_api::cluster::DeletionPolicy::Orphan,
                drain: None,
                configuration: None,
                rollout: None,
                backup: None,
                storage: None,
                upgrades: None,
            },
        );
        cluster.metadata.uid = Some(uid.into());
        cluster
    }

    fn recorded(uid: &str) -> TalosMachine {
        let mut machine = control_plane("cp-1");
        let identity = machine
            .status
            .get_or_insert_default()
            .identity
            .get_or_insert_default();
        identity.cluster_uid = Some(uid.into());
        identity.etcd_member_id = Some(MEMBER.into());
        machine
    }

    #[test]
    fn teardown_applies_only_to_the_recorded_cluster_uid() {
        let mut deleted = cluster("a");
        deleted.metadata.deletion_timestamp = Some(time());
        // The deletion is unconfirmed or its policy was refused, so the machines stay protected.
        assert_eq!(
            belonging(&recorded("a"), Some(&deleted)),
            Belonging::Governed
        );
        deleted.status.get_or_insert_default().teardown = Some(TeardownStatus::default());
        assert_eq!(
            belonging(&recorded("a"), Some(&deleted)),
            Belonging::TearingDown
        );
        assert_eq!(
            belonging(&recorded("b"), Some(&deleted)),
            Belonging::Replaced { uid: "a".into() }
        );
        assert_eq!(
            belonging(&control_plane("cp-1"), Some(&deleted)),
            Belonging::Governed,
            "a machine that recorded no cluster is not let go by the deletion of one"
        );
    }

    #[test]
    fn annotation_adopts_a_cluster_with_another_uid() {
        let other = cluster("b");
        assert_eq!(
            belonging(&recorded("a"), Some(&other)),
            Belonging::Replaced { uid: "b".into() }
        );
        let mut adopted = recorded("a");
        adopted.metadata.annotations =
            Some([(names::ADOPT_CLUSTER.to_owned(), "b".to_owned())].into());
        assert_eq!(belonging(&adopted, Some(&other)), Belonging::Governed);
        adopted.metadata.annotations =
            Some([(names::ADOPT_CLUSTER.to_owned(), "c".to_owned())].into());
        assert_ne!(belonging(&adopted, Some(&other)), Belonging::Governed);
    }

    #[test]
    fn recreated_cluster_is_recognized_by_its_etcd_member() {
        // Talos reports no etcd cluster ID, so the member identifies a recreated cluster.
        let mut other = cluster("b");
        other.status.get_or_insert_default().etcd = Some(EtcdStatus {
            members: vec![EtcdMemberStatus {
                id: MEMBER.into(),
                ..EtcdMemberStatus::default()
            }],
            ..EtcdStatus::default()
        });
        assert_eq!(belonging(&recorded("a"), Some(&other)), Belonging::Governed);
        for member in [Some("0000000000000002".to_owned()), None] {
            let mut another = recorded("a");
            let identity = another.status.get_or_insert_default().identity.as_mut();
            identity.unwrap().etcd_member_id = member;
            assert_eq!(
                belonging(&another, Some(&other)),
                Belonging::Replaced { uid: "b".into() }
            );
        }
        // Its teardown is handled like that of a cluster with the same UID.
        other.metadata.deletion_timestamp = Some(time());
        other.status.get_or_insert_default().teardown = Some(TeardownStatus::default());
        assert_eq!(
            belonging(&recorded("a"), Some(&other)),
            Belonging::TearingDown
        );
    }

    #[test]
    fn absent_cluster_is_missing() {
        assert_eq!(belonging(&recorded("a"), None), Belonging::Missing);
    }

    #[test]
    fn clusters_that_share_joined_members_are_duplicates() {
        let member = |id: &u64| ListedMember {
            id: *id,
            name: String::new(),
            peer_urls: Vec::new(),
            learner: false,
        };
        let nobody = BTreeMap::new;
        let same = |own: &[u64], reported: &[u64]| {
            let own: Vec<_> = own.iter().map(member).collect();
            let own = Members::assess(&own, &nobody(), &BTreeMap::<_, Result<_, String>>::new());
            let mut older = cluster("a");
            let members = reported.iter().map(|id| EtcdMemberStatus {
                id: names::format_etcd_id(*id),
                ..EtcdMemberStatus::default()
            });
            older.status.get_or_insert_default().etcd = Some(EtcdStatus {
                members: members.collect(),
                ..EtcdStatus::default()
            });
            let both = [older, cluster("b")];
            assert_eq!(duplicate_of(&both, &both[0], &own), None, "the older one");
            duplicate_of(&both, &both[1], &own).is_some()
        };
        assert!(same(&[1, 2, 3], &[1, 2, 3]));
        // A member has left or joined since the other cluster's last observation.
        assert!(same(&[1, 2], &[1, 2, 3]) && same(&[1, 2, 3, 4], &[1, 2, 3]));
        // Another site, whose first control plane has the same address.
        assert!(!same(&[1, 5, 6], &[1, 2, 3]));
        assert!(same(&[1], &[1]) && !same(&[2], &[1]) && !same(&[], &[]));
    }
}
