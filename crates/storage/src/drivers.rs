//! Where each kind of PersistentVolume stores its data.

use k8s_openapi::api::core::v1::PersistentVolume;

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

const ON_NODES: [&str; 8] = [
    "miroir.home-operations.com",
    "linstor.csi.linbit.com",
    "cstor.csi.openebs.io",
    "jiva.csi.openebs.io",
    "pxd.portworx.com",
    "csi.storageos.com",
    "lvm.hwameistor.io",
    "kadalu",
];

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
        (Some(name), _) if ON_NODES.contains(&name) => Location::SomeNodes,
        (Some("zfs.csi.openebs.io"), _) => Location::Local,
        (Some(name), _) if REMOTE.contains(&name) => Location::Remote,
        (_, Some(spec)) if spec.local.is_some() || spec.host_path.is_some() => Location::Local,
        (_, Some(spec)) if spec.nfs.is_some() || spec.iscsi.is_some() || spec.fc.is_some() => {
            Location::Remote
        }
        _ => Location::Unknown,
    }
}

/// The volume's driver, if its replicas may be on several Nodes and a rollout cannot see their rebuilds.
pub(crate) fn unwatched(volume: &PersistentVolume) -> Option<&str> {
    match location(volume) {
        Location::SomeNodes | Location::Replicated(Store::Mayastor) => driver(volume),
        Location::Unknown if is_pinned(volume) != Some(true) => driver(volume),
        _ => None,
    }
}

/// Whether the volume selects one Node, as opposed to several or to a zone.
fn is_pinned(volume: &PersistentVolume) -> Option<bool> {
    let mut all = sole_term(volume)?.match_expressions.iter().flatten();
    Some(all.any(|own| {
        (own.key.contains("node") || own.key.contains("host"))
            && matches!(own.values.as_deref(), Some([_]))
    }))
}
