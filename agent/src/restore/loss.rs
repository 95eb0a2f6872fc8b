//! Finds the data that wiping EPHEMERAL erases besides etcd's.

use std::collections::BTreeMap;

use ichor_backup::contents::Objects;
use ichor_storage::top_directory;
use ichor_talos::files::Mount;
use ichor_talos::{CallError, TalosClient};

use super::survey::Machine;
use crate::probe::directories::{Access, scan, survives};

/// Descriptions of data, by the name that `--accept-data-loss` takes.
pub(super) type Losses = BTreeMap<String, String>;

pub(super) fn volumes(machine: &Machine, objects: &Objects, mounts: &[Mount]) -> Losses {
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
    let found = Box::pin(scan(client, Access::Admin)).await?;
    for path in found.iter().filter_map(|path| top_directory(path)) {
        let data = format!("{}:{path}", machine.name);
        losses.insert(data, "file or directory".to_owned());
    }
    Ok(losses)
}
