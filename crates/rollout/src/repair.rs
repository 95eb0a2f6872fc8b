//! Remembers the settings that changed since a machine's last healthy boot, and decides which waits
//! their correction passes. Such a correction must not wait for the health that only it can restore.

use ichor_api::recovery::{ChangedSettings, Recovery};

/// The most boots, and the most entries of each, in the status of one machine.
const BOOTS: usize = 3;
const ENTRIES: usize = 128;

/// Records that `entries` change during the boot `boot_id`. Each comes with the name of its patch.
pub fn remember(all: &mut Vec<ChangedSettings>, boot_id: &str, entries: Vec<(String, String)>) {
    let earlier = all.pop_if(|last| last.boot_id == boot_id);
    let earlier = earlier.unwrap_or_default().entries;
    let mut changed = ChangedSettings::default();
    boot_id.clone_into(&mut changed.boot_id);
    for (title, patch) in entries.into_iter().chain(earlier) {
        if changed.entries.len() < ENTRIES {
            let known = changed.entries.entry(title).or_default();
            // A removal that was tried first no longer names its patch.
            if known.is_empty() {
                *known = patch;
            }
        }
    }
    all.push(changed);
    if all.len() > BOOTS {
        // The oldest changes preceded the first failed boot, so they are the most likely cause.
        all.remove(1);
    }
}

/// Makes those settings the possible causes of the losses after a reboot that changed nothing else.
pub(crate) fn blame_settings(record: &mut Recovery) {
    let is_upgrade = record.talos_target.is_some() || record.kubernetes_target.is_some();
    if record.boot_id.is_some() && !is_upgrade && record.entries.is_empty() {
        let titles = record.since_healthy_boot.iter();
        let titles = titles.flat_map(|changed| changed.entries.keys().cloned());
        crate::standing::merge(&mut record.entries, titles);
    }
}

/// Whether a repair may use the lock of an operation that has ended the machine's boot `left`.
/// Before the new boot, the reboot could interrupt the repair.
pub fn borrows_lock(left: Option<&str>, current: &str) -> bool {
    left.is_some_and(|left| left != current)
}

/// Whether a peer with an unconfirmed change gives its turn and the lock to the repair of an etcd
/// member. A control plane cannot confirm a change while another member is down.
pub fn awaits_repair(is_healthy_control_plane: bool, is_on_trial: bool) -> bool {
    is_healthy_control_plane && !is_on_trial
}
