//! Finds the data that wiping EPHEMERAL erases besides etcd's.

use std::collections::BTreeMap;
use std::path::Path;

use ichor_backup::contents::Objects;
use ichor_talos::{CallError, TalosClient};

use super::survey::Machine;

/// Descriptions of data, by the name that `--accept-data-loss` takes.
pub(super) type Losses = BTreeMap<String, String>;

/// Directories that are searched, and the entries in them that Talos and Kubernetes recreate.
const SEARCHED: [(&str, &[&str]); 4] = [
    (
        "/var",
        &["lib", "lock", "log", "mnt", "run", "system", "tmp"],
    ),
    (
        "/var/lib",
        &["cni", "containerd", "etcd", "etcd.snapshot", "kubelet"],
    ),
    ("/var/mnt", &[]),
    // An overlay on EPHEMERAL, and the default location of local-path-provisioner.
    ("/opt", &["cni", "containerd"]),
];

/// Whether `path` is a device, or is on another device than `/var` according to `/proc/mounts`.
fn survives(path: &str, mounts: &str) -> bool {
    let device = |path: &str| {
        let entries = mounts.lines().filter_map(|line| {
            let mut fields = line.split(' ');
            fields.next().zip(fields.next())
        });
        let above = entries.filter(|(_, point)| Path::new(path).starts_with(point));
        above
            .max_by_key(|(_, point)| point.len())
            .map(|(device, _)| device)
    };
    path.starts_with("/dev/")
        || device(path).is_some_and(|own| own.starts_with("/dev/") && Some(own) != device("/var"))
}

pub(super) fn volumes(machine: &Machine, objects: &Objects, mounts: &str) -> Losses {
    let is_machine =
        |node: &String| *node == machine.name || Some(node) == machine.node_name.as_ref();
    let local = (objects.local_volumes.iter())
        .filter(|volume| {
            volume
                .nodes
                .as_ref()
                .is_none_or(|nodes| nodes.iter().any(is_machine))
        })
        .filter(|volume| !survives(&volume.path, mounts))
        .map(|volume| (volume.name.clone(), format!("volume at {}", volume.path)));
    let unreadable = objects
        .unreadable_volumes
        .iter()
        .map(|name| (name.clone(), "volume of unknown location".to_owned()));
    local.chain(unreadable).collect()
}

/// PersistentVolumes do not reveal hostPath mounts or Longhorn replicas, so directories count too.
pub(super) async fn find(
    client: &TalosClient,
    machine: &Machine,
    databases: &[&Objects],
) -> Result<Losses, CallError> {
    let mounts = client.mount_table().await?;
    let mut losses: Losses = databases
        .iter()
        .flat_map(|objects| volumes(machine, objects, &mounts))
        .collect();
    for (parent, recreated) in SEARCHED {
        for name in client.directory(parent).await? {
            let path = format!("{parent}/{name}");
            if recreated.contains(&name.as_str()) || survives(&path, &mounts) {
                continue;
            }
            if client.is_empty_directory(&path).await != Ok(true) {
                let data = format!("{}:{path}", machine.name);
                losses.insert(data, "file or directory".to_owned());
            }
        }
    }
    Ok(losses)
}
