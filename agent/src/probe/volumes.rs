//! Reads a machine's volumes: those that a wipe destroys, and those that a patch must leave alone.

use ichor_api::volume::{WipeCause, WipedVolume};
use ichor_api::{TalosMachine, TalosMachineStatus};
use ichor_k8s::DirectReader;
use ichor_machine_config::data::{Data, Use, Volume};
use ichor_storage::User;
use ichor_talos::proto::specs::VolumePhase;
use ichor_talos::{CallError, TalosClient};
use serde_json::Value;

use super::components::documents;
use super::installation::SystemError;

/// The kinds of documents that declare such volumes.
const KINDS: [&str; 2] = ["UserVolumeConfig", "RawVolumeConfig"];

/// Makes the next probe read the volumes again, if a patch declares one `before` or in `status`.
pub fn invalidate(before: &TalosMachine, status: &mut TalosMachineStatus) {
    let mut entries = before
        .status
        .iter()
        .flat_map(|old| &old.configuration)
        .chain(&status.configuration);
    if entries.any(|entry| KINDS.iter().any(|kind| entry.map.starts_with(kind))) {
        status.wiped_volumes = None;
    }
}

/// The volumes of `machine`, and the directories that its Node uses.
pub async fn data(
    talos: &TalosClient,
    kubernetes: Option<&kube::Client>,
    machine: &TalosMachine,
    active: &str,
) -> Result<Data, CallError> {
    let uses = async {
        let client = kubernetes.ok_or("the kubeconfig is unusable")?;
        let Some(node) = super::node_name(machine, None) else {
            return Ok(Vec::new());
        };
        let reader = DirectReader::new(client.clone());
        let all = Box::pin(ichor_storage::uses(&reader, &node, &machine.identity())).await;
        let active = all
            .map_err(|e| e.to_string())?
            .into_iter()
            .filter(|used| used.is_active);
        let uses = active.map(|used| Use {
            user: used.to_string(),
            covers_volumes: used.user == User::Pod,
            path: used.path,
        });
        Ok(uses.collect())
    };
    let (volumes, uses) = tokio::join!(existing(talos), uses);
    Ok(Data {
        active: active.to_owned(),
        volumes: volumes?,
        uses,
    })
}

/// The ready volumes, and the partitions that Talos would use for a volume with their label.
async fn existing(talos: &TalosClient) -> Result<Vec<Volume>, CallError> {
    let (declared, found) = tokio::try_join!(talos.volume_statuses(), talos.discovered_volumes())?;
    let ready = declared
        .into_iter()
        .filter(|v| v.phase == VolumePhase::Ready);
    let ready = ready.map(|volume| Volume {
        id: volume.id,
        device: volume.location,
        is_encrypted: volume.is_encrypted,
        is_ready: true,
        key_types: volume.key_types,
        only_slot: volume.only_slot,
    });
    let mut all: Vec<_> = ready.collect();
    for partition in found {
        // A raw volume can hold data in a format that Talos does not recognize.
        let is_empty = partition.name.is_empty() && !partition.partition_label.starts_with("r-");
        if !is_empty && all.iter().all(|v| v.id != partition.partition_label) {
            all.push(Volume {
                id: partition.partition_label,
                device: partition.dev_path,
                is_encrypted: partition.name == "luks",
                ..Volume::default()
            });
        }
    }
    Ok(all)
}

pub async fn read(talos: &TalosClient) -> Result<Vec<WipedVolume>, SystemError> {
    let (active, _) = talos.configurations().await?;
    Ok(wiped(&documents(&active)?))
}

pub fn wiped(documents: &[Value]) -> Vec<WipedVolume> {
    let volumes = documents
        .iter()
        .filter(|d| KINDS.iter().any(|kind| d["kind"] == *kind));
    volumes
        .filter_map(|volume| Some(WipedVolume::new(volume["name"].as_str()?, cause(volume)?)))
        .collect()
}

fn cause(volume: &Value) -> Option<WipeCause> {
    if volume["volumeType"] == "directory" {
        return Some(WipeCause::Directory);
    }
    let keys = volume["encryption"]["keys"].as_array()?;
    (!keys.is_empty() && keys.iter().all(|key| key["lockToState"] == true))
        .then_some(WipeCause::LockedToState)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn one_key_that_is_not_locked_keeps_the_volume() {
        let with = |keys| cause(&json!({"encryption": {"keys": keys}}));
        assert_eq!(
            with(json!([{"lockToState": true}])),
            Some(WipeCause::LockedToState)
        );
        assert_eq!(with(json!([{"lockToState": true}, {"static": {}}])), None);
        assert_eq!(with(json!([])), None);
    }
}
