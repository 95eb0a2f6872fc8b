//! Lists what keeps data in which directory of a Node, for wipes and for patches that unmount.

use std::path::Path;

use ichor_api::machine::MachineIdentity;
use ichor_k8s::conditions::has_terminated;
use ichor_k8s::json::text;
use ichor_k8s::reader::{DirectReader, ReadError};
use ichor_rules::drain::{Operator, controller, pod_name};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};

use crate::affinity::{Here, is_anywhere, only_on, phase_of};
use crate::stores::{Store, claim_name, full_name, longhorn};
use crate::trim;

/// What keeps data in a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum User {
    /// The claim of a `local` or `hostPath` PersistentVolume.
    Claim,
    /// A storage system, whose data is judged by the system's objects.
    Store,
    /// A pod with a `hostPath` volume.
    Pod,
    /// A DaemonSet's pod with a writable `hostPath` volume.
    DaemonSet,
    /// A pod that only reads its `hostPath` volume.
    Reader,
}

/// One directory of a Node, and its user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathUse {
    /// The absolute path.
    pub path: String,
    /// The kind of user.
    pub user: User,
    /// The user's name, not yet escaped.
    pub name: String,
    /// Whether the user needs the directory to stay mounted.
    pub is_active: bool,
}

impl PathUse {
    /// Whether the directory is `parent` or is below `parent`.
    pub fn is_within(&self, parent: &str) -> bool {
        Path::new(&self.path).starts_with(parent)
    }

    /// Whether `path` is the directory or is below the directory.
    pub(crate) fn contains(&self, path: &str) -> bool {
        Path::new(path).starts_with(&self.path)
    }
}

impl std::fmt::Display for PathUse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = ichor_text::printable(&self.name);
        match self.user {
            User::Claim => write!(f, "claim {name}"),
            User::Store => write!(f, "{name}"),
            User::Pod | User::DaemonSet | User::Reader => write!(f, "pod {name}"),
        }
    }
}

/// The directories in use on the machine with this Node name and identity.
pub async fn uses(
    reader: &DirectReader,
    node: &str,
    identity: &MachineIdentity,
) -> Result<Vec<PathUse>, ReadError> {
    let ceph = Store::Ceph.kind();
    let (volumes, pods, found, hosts, clusters) = futures::join!(
        Box::pin(reader.select(None, trim::volume)),
        Box::pin(reader.pods_on(node)),
        Box::pin(reader.get_cluster::<Node>(node)),
        Box::pin(reader.list_foreign(&longhorn::NODES, trim::object)),
        Box::pin(reader.list_foreign(&ceph, trim::object)),
    );
    let (volumes, here) = (volumes?, Here::new(node, identity, found?.as_slice()));
    let mut all: Vec<_> = volumes.iter().filter_map(|v| claimed(v, &here)).collect();
    all.extend(pods?.iter().flat_map(host_paths));
    let store = |path: &str, name: String, is_active| PathUse {
        path: path.to_owned(),
        user: User::Store,
        name,
        is_active,
    };
    let hosts = match hosts {
        // An uninstalled Longhorn can leave CRDs that cannot be listed without its webhook.
        Err(_) if !volumes.iter().any(|volume| Store::Longhorn.made(volume)) => Vec::new(),
        hosts => hosts?,
    };
    for host in hosts.iter().filter(|h| here.is(text(h, "/metadata/name"))) {
        for (name, disk) in host["spec"]["disks"].as_object().into_iter().flatten() {
            let name = format!("Longhorn disk {name}");
            all.push(store(text(disk, "/path"), name, true));
        }
    }
    // Rook's pods show where this directory is needed, so a failed list hides no user.
    for cluster in clusters.unwrap_or_default() {
        let name = format!("CephCluster {}", full_name(&cluster));
        all.push(store(text(&cluster, "/spec/dataDirHostPath"), name, false));
    }
    all.retain(|used| used.path.starts_with('/'));
    Ok(all)
}

fn claimed(volume: &PersistentVolume, here: &Here) -> Option<PathUse> {
    let spec = volume.spec.as_ref()?;
    let local = spec.local.as_ref().map(|local| &local.path);
    let path = local.or(spec.host_path.as_ref().map(|host| &host.path))?;
    (only_on(volume, here) || is_anywhere(volume)).then(|| PathUse {
        path: path.clone(),
        user: User::Claim,
        name: claim_name(volume),
        is_active: !matches!(phase_of(volume), Some("Released" | "Failed")),
    })
}

/// The directories that `pod` mounts from `hostPath` volumes.
pub fn host_paths(pod: &Pod) -> impl Iterator<Item = PathUse> {
    // Longhorn runs an instance manager on every Node.
    let is_daemon = controller(pod).is_some_and(|owner| owner.kind == "DaemonSet")
        || Operator::of(pod) == Some(Operator::Longhorn);
    let containers = (pod.spec.iter()).flat_map(|spec| {
        spec.init_containers
            .iter()
            .flatten()
            .chain(&spec.containers)
    });
    let mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
    mounts.filter_map(move |mount| {
        let mut volumes = pod.spec.as_ref()?.volumes.iter().flatten();
        let host = volumes.find(|v| v.name == mount.name)?.host_path.as_ref()?;
        Some(PathUse {
            path: match mount.sub_path.as_deref() {
                None | Some("") => host.path.clone(),
                Some(below) => format!("{}/{below}", host.path.trim_end_matches('/')),
            },
            user: match (mount.read_only, is_daemon) {
                (Some(true), _) => User::Reader,
                (_, true) => User::DaemonSet,
                (_, false) => User::Pod,
            },
            name: pod_name(pod),
            is_active: !has_terminated(pod),
        })
    })
}
