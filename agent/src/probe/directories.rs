//! Finds the directories with files that wiping EPHEMERAL erases, other than those that Talos and
//! Kubernetes recreate.

use std::path::Path;

use futures::future::{join_all, try_join_all};
use ichor_api::common::one_line;
use ichor_storage::{SEARCHED, top_directory};
use ichor_talos::files::{Entry, Mount};
use ichor_talos::{CallError, TalosClient};

use super::components::documents;

/// The definitions of extension services.
const SERVICES: &str = "/usr/local/etc/containers";
/// The scan reports a directory as a whole if its parts would exceed either limit.
const MOST_PATHS: usize = 128;
const MOST_LEVELS: usize = 6;

/// What the talosconfig may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Everything.
    Admin,
    /// No file and no configuration, so the files of the configuration and of extensions count too.
    Reader,
}

/// Whether `path` is a device, or is on another file system than EPHEMERAL.
pub fn survives(path: &str, mounts: &[Mount]) -> bool {
    let mount_of = |path: &str| {
        let above = mounts
            .iter()
            .filter(|m| Path::new(path).starts_with(&m.path));
        above.max_by_key(|mount| mount.path.len())
    };
    // An overlay, such as `/opt`, has no device either, but stores its files on EPHEMERAL.
    let is_separate = |mount: &Mount| {
        (mount.device.starts_with("/dev/") || top_directory(&mount.path).is_some())
            && mount_of("/var").is_none_or(|ephemeral| ephemeral.device != mount.device)
    };
    path.starts_with("/dev/") || mount_of(path).is_some_and(is_separate)
}

/// The highest directories that directly contain a file, sorted. Their depth lets a caller tell one
/// volume's directory from its neighbor's. A directory that cannot be listed counts as having files.
pub async fn scan(talos: &TalosClient, access: Access) -> Result<Vec<String>, CallError> {
    let lists = try_join_all(SEARCHED.map(|(parent, _)| talos.entries(parent))).await?;
    let mut tops: Vec<_> = (SEARCHED.iter().zip(lists))
        .flat_map(|((parent, _), entries)| paths(parent, entries))
        .filter(|(path, _)| top_directory(path).is_some())
        .collect();
    if tops.is_empty() {
        return Ok(Vec::new());
    }
    let (mounts, recreated) = match access {
        Access::Admin => tokio::try_join!(talos.mount_table(), Box::pin(recreated(talos)))?,
        Access::Reader => (talos.mounts().await?, Vec::new()),
    };
    let counts = |(path, _): &(String, bool)| {
        !survives(path, &mounts) && !recreated.iter().any(|r| Path::new(path).starts_with(r))
    };
    tops.retain(counts);
    let (mut level, mut found): (Vec<_>, Vec<_>) = tops.into_iter().partition(|(_, dir)| *dir);
    for _ in 0..MOST_LEVELS {
        let lists = join_all(level.iter().map(|(path, _)| talos.entries(path))).await;
        let mut spare = MOST_PATHS.saturating_sub(found.len() + level.len());
        for (parent, listed) in std::mem::take(&mut level).into_iter().zip(lists) {
            let parts =
                listed.map(|entries| paths(&parent.0, entries).filter(counts).collect::<Vec<_>>());
            match parts {
                Err(error @ CallError::Unreachable(_)) => return Err(error),
                Ok(parts) if parts.iter().all(|(_, is_dir)| *is_dir) && parts.len() <= spare => {
                    spare -= parts.len();
                    level.extend(parts);
                }
                _ => found.push(parent),
            }
        }
    }
    let all = found.into_iter().chain(level);
    let mut all: Vec<_> = all.map(|(path, _)| one_line(&path, 512)).collect();
    all.sort();
    Ok(all)
}

/// The path of each entry, and whether the entry is a directory.
fn paths(parent: &str, entries: Vec<Entry>) -> impl Iterator<Item = (String, bool)> {
    let entries = entries.into_iter();
    entries.map(move |entry| (format!("{parent}/{}", entry.name), entry.is_dir))
}

/// The paths of `machine.files`, and the directories that extension services mount.
async fn recreated(talos: &TalosClient) -> Result<Vec<String>, CallError> {
    let ((active, _), services) =
        tokio::try_join!(talos.configurations(), talos.directory(SERVICES))?;
    let read = async |name: &String| talos.text_file(&format!("{SERVICES}/{name}")).await;
    let is_definition = |name: &&String| Path::new(name).extension().is_some_and(|e| e == "yaml");
    let texts = try_join_all(services.iter().filter(is_definition).map(read)).await?;
    let mut paths = Vec::new();
    for text in texts.iter().chain([&active]) {
        for document in documents(text).unwrap_or_default() {
            let list = |path| document.pointer(path).and_then(|list| list.as_array());
            let files = list("/machine/files").into_iter().flatten();
            // Talos keeps a file from another directory below `/var`, and mounts the file from there.
            paths.extend(files.filter_map(|file| {
                let path = file["path"].as_str()?;
                let is_in_var = Path::new(path).starts_with("/var");
                Some(format!("{}{path}", if is_in_var { "" } else { "/var" }))
            }));
            let mounts = list("/container/mounts").into_iter().flatten();
            paths.extend(mounts.filter_map(|mount| Some(mount["source"].as_str()?.to_owned())));
        }
    }
    // A service that mounts all of `/var` does not own what is there.
    paths.retain(|path| top_directory(path).is_some());
    Ok(paths)
}
