//! How a user can move the data that blocks a wipe. The agent writes no storage object.

/// What a storage system can do with the data of one machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evacuation {
    /// Longhorn can evict the replicas.
    Longhorn {
        /// Longhorn's namespace.
        namespace: String,
        /// The name of Longhorn's Node object.
        node: String,
    },
    /// Ceph can empty the OSDs.
    Ceph {
        /// The namespace of the CephCluster.
        namespace: String,
        /// The IDs of the machine's OSDs.
        osds: Vec<u32>,
    },
    /// Longhorn is already copying the data.
    LonghornRebuild {
        /// Longhorn's namespace.
        namespace: String,
    },
    /// Ceph needs the machine until its other daemons are healthy.
    CephRepair {
        /// The namespace of the CephCluster.
        namespace: String,
    },
    /// Ceph has too few monitors to lose one.
    CephMonitors,
    /// A pool of Ceph needs more hosts than would remain.
    CephHosts,
    /// The data of this CSI driver may be outside the cluster, which the user can declare.
    UnknownDriver(String),
    /// The storage system has no disk on another Node.
    Nowhere,
}
