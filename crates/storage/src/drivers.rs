//! Where each kind of PersistentVolume stores its data.
//!
//! A `local`, `hostPath`, TopoLVM or OpenEBS LocalPV volume is lost with the Node that it selects. A volume of
//! Piraeus, Miroir, Portworx, cStor, Jiva or an unknown driver counts as lost unless it selects one other Node. A
//! Mayastor pool counts as lost while it is in use. A file server inside the cluster is protected through its own
//! volume.

use ichor_rules::drivers::{LOCAL, UNLOCATED, hides_rebuilds};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeSpec};

use crate::Warning;
use crate::affinity::sole_term;
use crate::stores::{STORES, Store};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// On the one Node that the volume selects.
    Local,
    /// On the Nodes that a supported store reports.
    Replicated(Store),
    /// On Nodes that Ichor cannot determine.
    SomeNodes,
    /// On a server or in a cloud.
    Remote,
    Unknown,
}

const REMOTE: [&str; 22] = [
    "nfs.csi.k8s.io",
    "smb.csi.k8s.io",
    "iscsi.csi.k8s.io",
    "csi.san.synology.com",
    "csi.trident.netapp.io",
    "csi.proxmox.sinextra.dev",
    "csi.vsphere.vmware.com",
    "cinder.csi.openstack.org",
    "ebs.csi.aws.com",
    "efs.csi.aws.com",
    "s3.csi.aws.com",
    "pd.csi.storage.gke.io",
    "filestore.csi.storage.gke.io",
    "disk.csi.azure.com",
    "file.csi.azure.com",
    "blob.csi.azure.com",
    "csi.hetzner.cloud",
    "dobs.csi.digitalocean.com",
    "csi.scaleway.com",
    "linodebs.csi.linode.com",
    "block.csi.vultr.com",
    "blockvolume.csi.oraclecloud.com",
];

pub(crate) fn driver(volume: &PersistentVolume) -> Option<&str> {
    Some(volume.spec.as_ref()?.csi.as_ref()?.driver.as_str())
}

pub(crate) fn location(volume: &PersistentVolume) -> Location {
    if let Some(store) = STORES.into_iter().find(|store| store.made(volume)) {
        return Location::Replicated(store);
    }
    match (driver(volume), &volume.spec) {
        (Some(name), _) if UNLOCATED.contains(&name) => Location::SomeNodes,
        (Some(name), _) if LOCAL.contains(&name) => Location::Local,
        (Some(name), _) if REMOTE.contains(&name) => Location::Remote,
        (_, Some(spec)) if spec.local.is_some() || spec.host_path.is_some() => Location::Local,
        (_, Some(spec)) if is_remote_in_tree(spec) => Location::Remote,
        _ => Location::Unknown,
    }
}

fn is_remote_in_tree(spec: &PersistentVolumeSpec) -> bool {
    let network = [spec.nfs.is_some(), spec.iscsi.is_some(), spec.fc.is_some()];
    let cloud = [
        spec.aws_elastic_block_store.is_some(),
        spec.azure_disk.is_some(),
        spec.azure_file.is_some(),
        spec.cinder.is_some(),
        spec.gce_persistent_disk.is_some(),
        spec.vsphere_volume.is_some(),
    ];
    network.contains(&true) || cloud.contains(&true)
}

/// A warning if the volume's replicas may be on several Nodes, and a rollout cannot see their rebuilds.
pub(crate) fn unwatched(volume: &PersistentVolume) -> Option<Warning> {
    let driver = driver(volume).filter(|_| pinned_to(volume).is_none())?;
    if hides_rebuilds(driver) {
        return Some(Warning::Undeclared(driver.to_owned()));
    }
    (location(volume) == Location::Unknown).then(|| Warning::Unwatched(driver.to_owned()))
}

/// The Node's name, if the volume selects one Node, as opposed to several or to a zone.
pub(crate) fn pinned_to(volume: &PersistentVolume) -> Option<&str> {
    let mut all = sole_term(volume)?.match_expressions.iter().flatten();
    all.find_map(|expression| match expression.values.as_deref()? {
        [node] if expression.key.contains("node") || expression.key.contains("host") => {
            Some(node.as_str())
        }
        _ => None,
    })
}
