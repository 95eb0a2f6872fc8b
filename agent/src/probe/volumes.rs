//! Finds the user volumes that a wipe of the system partitions destroys.

use ichor_api::volume::{WipeCause, WipedVolume};
use ichor_api::{TalosMachine, TalosMachineStatus};
use ichor_talos::TalosClient;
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
