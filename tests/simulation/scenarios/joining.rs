//! Adding machines to the cluster.
