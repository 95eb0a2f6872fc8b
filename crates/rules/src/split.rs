//! Decides which control planes belong to this etcd cluster.
//!
//! A restore creates a new etcd cluster. If a majority of the old members returns, both clusters
//! accept writes. Talos reports no cluster ID, so the clusters are told apart by their members.
//!
//! Two cases are not detected. An agent that has no record of `discardedMembers`, and cannot reach the restored cluster,
//! takes the old cluster for the only one and backs it up. Such a backup usually has a lower revision than the one before
//! it. After a second restore on the same machine, old members can take over the restored cluster instead of forming their
//! own. The discarded data then returns, and there is only one cluster.

use std::collections::BTreeSet;

/// A control plane whose etcd member votes and has a leader.
#[derive(Clone, Debug)]
pub struct Voter {
    /// The name of the TalosMachine.
    pub machine: String,
    /// Its member ID.
    pub id: u64,
    /// The member ID of its leader.
    pub leader: u64,
    /// The IDs that its own member lists, if they could be read.
    pub members: Option<BTreeSet<u64>>,
}

impl Voter {
    /// One shared ID is not enough: two restores on one machine produce the same member ID.
    fn is_peer_of(&self, other: &Self) -> bool {
        let lists = |a: &Self, b: &Self| Some(a.members.as_ref()?.contains(&b.leader));
        let evidence = [lists(self, other), lists(other, self)];
        // Statuses that were read during a handover can name a leader that has left since.
        let knows = |a: &Self, b: &Self| a.members.as_ref().is_some_and(|ids| ids.contains(&b.id));
        self.leader == other.leader
            || (knows(self, other) && knows(other, self))
            || (evidence.contains(&Some(true)) && !evidence.contains(&Some(false)))
    }

    fn known_ids(&self) -> impl Iterator<Item = u64> {
        let listed = self.members.iter().flatten().copied();
        listed.chain([self.id, self.leader])
    }
}

/// Control planes that run an etcd cluster which cannot be trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Split {
    /// The cluster that a restore replaced is running again.
    Discarded {
        /// The machines that run it.
        machines: Vec<String>,
        /// The machines that run the restored cluster. Empty if that has no leader or is unreachable.
        restored: Vec<String>,
    },
    /// The machines of each cluster. Nothing shows which cluster is the right one.
    Ambiguous(Vec<Vec<String>>),
}

impl Split {
    /// The machines whose responses describe this cluster.
    pub fn trusted(&self) -> &[String] {
        match self {
            Self::Discarded { restored, .. } => restored,
            Self::Ambiguous(_) => &[],
        }
    }

    /// The machines that are known to run the wrong cluster.
    pub fn discarded(&self) -> &[String] {
        match self {
            Self::Discarded { machines, .. } => machines,
            Self::Ambiguous(_) => &[],
        }
    }
}

impl std::fmt::Display for Split {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        const BLOCKED: &str = "Backups and changes to machines are blocked";
        let (old, restored) = (self.discarded().join(", "), self.trusted().join(", "));
        match self {
            Self::Ambiguous(clusters) => {
                let groups: Vec<_> = clusters.iter().map(|names| names.join(", ")).collect();
                write!(
                    f,
                    "the control planes form {} separate etcd clusters (one on {}), and Ichor cannot tell which to keep. {BLOCKED} until only one is running",
                    groups.len(),
                    groups.join("; one on ")
                )
            }
            Self::Discarded { .. } if restored.is_empty() => write!(
                f,
                "the etcd cluster that a restore discarded is running again on {old}, and the restored cluster is unavailable. {BLOCKED}. Power off {old}"
            ),
            Self::Discarded { .. } => write!(
                f,
                "the etcd cluster that a restore discarded is running again on {old}. Ichor uses only the restored cluster on {restored}, but Kubernetes clients can reach either. Power off {old}"
            ),
        }
    }
}

/// Whether `members` form a cluster that a restore discarded. One match proves nothing, because the
/// ID of a restored cluster's first member depends only on its address.
pub fn is_discarded(members: impl IntoIterator<Item = u64>, discarded: &BTreeSet<u64>) -> bool {
    let members: BTreeSet<u64> = members.into_iter().collect();
    members.intersection(discarded).count() >= 2
}

/// Returns `None` if all `voters` can be trusted.
///
/// `discarded` holds the members that an acknowledged restore left behind. Their cluster is trusted
/// again once all `control_planes` are its voters, because no other cluster can then exist.
pub fn find(voters: &[Voter], discarded: &BTreeSet<u64>, control_planes: usize) -> Option<Split> {
    let mut clusters: Vec<Vec<&Voter>> = Vec::new();
    for voter in voters {
        let is_own = |cluster: &&mut Vec<&Voter>| cluster.iter().all(|v| v.is_peer_of(voter));
        match clusters.iter_mut().find(is_own) {
            Some(cluster) => cluster.push(voter),
            None => clusters.push(vec![voter]),
        }
    }
    if clusters.len() == 1 && voters.len() == control_planes {
        return None;
    }
    let names = |cluster: &Vec<&Voter>| cluster.iter().map(|v| v.machine.clone()).collect();
    let (old, current): (Vec<_>, Vec<_>) = clusters
        .iter()
        .partition(|cluster| is_discarded(cluster.iter().flat_map(|v| v.known_ids()), discarded));
    let join = |clusters: Vec<_>| clusters.into_iter().flat_map::<Vec<_>, _>(names).collect();
    match (old.len(), current.len()) {
        (_, 2..) => Some(Split::Ambiguous(clusters.iter().map(names).collect())),
        (0, _) => None,
        _ => Some(Split::Discarded {
            machines: join(old),
            restored: join(current),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a machine's member ID, its leader and the IDs that it lists. `-` is no voter.
    fn split(machines: &str, discarded: &[u64]) -> String {
        let voter = |(n, word): (usize, &str)| {
            let mut ids = word.chars().filter_map(|c| c.to_digit(10)).map(u64::from);
            Some(Voter {
                machine: format!("cp-{}", n + 1),
                id: ids.next()?,
                leader: ids.next()?,
                members: Some(ids.collect()).filter(|ids: &BTreeSet<u64>| !ids.is_empty()),
            })
        };
        let voters: Vec<_> = machines.split(' ').enumerate().filter_map(voter).collect();
        let discarded = discarded.iter().copied().collect();
        match find(&voters, &discarded, machines.split(' ').count()) {
            None => "one".to_owned(),
            Some(Split::Ambiguous(clusters)) => format!("{} clusters", clusters.len()),
            Some(split) => format!(
                "trust [{}], power off [{}]",
                split.trusted().join(" "),
                split.discarded().join(" ")
            ),
        }
    }

    #[test]
    fn elections_and_membership_changes_are_one_cluster() {
        for machines in [
            "- - -",
            "1,1:123 2,1:123 -",
            "1,1:123 2,2:123 3,2",
            "1,1:1234 2,1:123 3,1:123 4,1:1234",
            "1,1:12 2,1:12 3,1",
            "- 2,1:23 3,2:23",
        ] {
            assert_eq!(split(machines, &[]), "one", "{machines}");
        }
    }

    #[test]
    fn only_the_record_of_a_restore_decides_between_clusters() {
        let known = "trust [cp-1], power off [cp-2 cp-3]";
        for (machines, discarded, expected) in [
            ("9,9:9 2,2:123 3,2:123", &[2, 3][..], known),
            ("9,9 2,2 3,2:123", &[2, 3], known),
            // A second restore on cp-1 repeats its member ID.
            ("9,9:9 2,2:923 3,2:923", &[2, 3], known),
            // cp-1 may as well have been bootstrapped by mistake.
            ("9,9:9 2,2:123 3,2:123", &[], "2 clusters"),
            ("9,9:9 2,2:123 3,2:123 8,8:8", &[2, 3], "3 clusters"),
            (
                "- 2,2:123 3,2:123",
                &[2, 3],
                "trust [], power off [cp-2 cp-3]",
            ),
            ("9,9:9 - -", &[2, 3, 9], "one"),
            // The administrator kept the old cluster, and cp-1 has joined it.
            ("4,2:234 2,2:234 3,2:234", &[2, 3], "one"),
        ] {
            assert_eq!(split(machines, discarded), expected, "{machines}");
        }
    }
}
