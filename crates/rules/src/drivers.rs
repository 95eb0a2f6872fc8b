//! The CSI drivers that are known to store data on Nodes.

/// Longhorn's driver.
pub const LONGHORN: &str = "driver.longhorn.io";
/// Mayastor's driver.
pub const MAYASTOR: &str = "io.openebs.csi-mayastor";
/// The drivers that keep each volume on one Node: OpenEBS LocalPV ZFS and LVM, and TopoLVM.
pub const LOCAL: [&str; 3] = ["zfs.csi.openebs.io", "local.csi.openebs.io", "topolvm.io"];

/// The drivers that replicate between Nodes, and whose replicas Ichor cannot locate.
pub const UNLOCATED: [&str; 8] = [
    "miroir.home-operations.com",
    "linstor.csi.linbit.com",
    "cstor.csi.openebs.io",
    "jiva.csi.openebs.io",
    "pxd.portworx.com",
    "csi.storageos.com",
    "lvm.hwameistor.io",
    "kadalu",
];

/// Tested health checks for such drivers.
pub const EXAMPLES: &str =
    "https://github.com/maesh-dev/ichor/tree/main/deploy/examples/health-checks";

/// Whether `driver` replicates between Nodes, and Ichor cannot see its rebuilds.
pub fn hides_rebuilds(driver: &str) -> bool {
    driver == MAYASTOR || UNLOCATED.contains(&driver)
}

/// Whether the data of `driver` is known to be on Nodes.
pub fn stores_on_nodes(driver: &str) -> bool {
    hides_rebuilds(driver) || driver == LONGHORN || LOCAL.contains(&driver)
}
