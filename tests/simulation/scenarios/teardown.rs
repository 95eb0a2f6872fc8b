//! Deleting and re-creating a TalosCluster.
