//! Why a restore stops, and what to do about it.

use std::path::{Path, PathBuf};

use ichor_backup::{encryption_at_rest, layers, snapshot, store};
use ichor_lock::JournalError;
use ichor_talos::CallError;
use ichor_text::shell::Command;

pub(super) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{0} [rule: {rule}]", rule = .0.rule())]
    Refused(#[from] Refusal),
    #[error("cannot access {}: {}", .0.display(), .1)]
    File(PathBuf, std::io::Error),
    #[error("{0}. Check the directory given by --state")]
    Journal(#[from] JournalError),
    #[error(
        "the journal is damaged or was written by another version: {0}. Resume with the version that started the restore"
    )]
    JournalEntry(#[from] serde_json::Error),
    #[error(transparent)]
    Talosconfig(crate::workstation::error::Error),
    #[error("cannot inspect {0}: {1}. Try again, or power the machine off and add it to --offline")]
    Inspect(String, CallError),
    #[error(transparent)]
    Talos(#[from] CallError),
    #[error("no control plane is reachable ({0}). Check --nodes and --talosconfig")]
    NoMachines(String),
    #[error(
        "no configured control plane is reachable. Apply the original configuration to the machines in maintenance mode, and do not bootstrap them"
    )]
    Unconfigured,
    #[error("{0} is a prefix, not an object. To restore the newest backup there, use --from {0}/")]
    MissingSlash(String),
    #[error("{0} is not set. Export the bucket's credentials")]
    Credentials(&'static str),
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error("{0} contains no snapshots. Check the bucket and the prefix")]
    EmptyPrefix(String),
    #[error("the transfer stalled")]
    Stalled,
    #[error("a restore requires confirmation. Run it in a terminal, or add --yes")]
    NeedsConfirmation,
    #[error("the restore was canceled")]
    Declined,
    #[error("{0}. Check the machine's console, or run: talosctl dmesg")]
    Timeout(#[from] crate::workstation::pace::Stalled),
    #[error("gave up after repeated attempts. {0}. Find the cause with: talosctl dmesg")]
    Attempts(String),
}

/// A safety rule that is not met.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "etcd has quorum, according to {0}. Replace failed machines with kubectl ichor replace. To discard the current data instead, start the restore with --rollback"
    )]
    HasQuorum(String),
    #[error(
        "these control planes could return with their old data and form a second cluster: {details}. Make them reachable and list them in --nodes, or power them off and add{flag}"
    )]
    Unaccounted { details: String, flag: Command },
    #[error(
        "{0} is declared offline, but it is running. Power it off, or restore it with the others"
    )]
    NotOffline(String),
    #[error(
        "--offline {0} matches no known etcd member. Check the spelling. If the machine has already left etcd, omit it, and wipe it before you reconnect it"
    )]
    UnknownOffline(String),
    #[error("{0} cannot be restored: {1}")]
    Unsuitable(String, &'static str),
    #[error(
        "another Talos installation responds at the address of {0}. Check the address, or start again with a new --state directory"
    )]
    Replaced(String),
    #[error(
        "the data on {0} could not be rescued: {1}. Try again, or discard it with --skip-check rescue"
    )]
    Rescue(String, Box<Error>),
    #[error("no control plane has a usable database. Select a backup with --from")]
    NoSource,
    #[error("cannot open the snapshot: {0}. Check --from and --identity")]
    Unpack(layers::Error),
    #[error("{0}. Select another snapshot with --from")]
    Damaged(snapshot::Error),
    #[error("the snapshot contains no keys. Select another with --from")]
    Empty,
    #[error("the checksum of {0} differs from the recorded one. Start again with another snapshot")]
    Modified(String),
    #[error(
        "the snapshot appears to be from another cluster: {0}. Select another snapshot, or apply the original machine secrets. If it is the right one, add --skip-check identity"
    )]
    OtherCluster(String),
    #[error(
        "{0} may be unable to decrypt the snapshot's Secrets: {1}. Apply the original encryption settings, or add --skip-check encryption"
    )]
    Encryption(String, encryption_at_rest::Error),
    #[error(
        "the snapshot needs etcd {stored} or the next minor version, but the etcd image of {machine} is {image}. Use a matching Talos version, or add --skip-check version"
    )]
    Version {
        machine: String,
        stored: String,
        image: String,
    },
    #[error(
        "the data needs more than {1} bytes, which exceeds etcd's quota on {0}. Raise quota-backend-bytes in cluster.etcd.extraArgs"
    )]
    Quota(String, u64),
    #[error(
        "the data and its old revisions need more than {1} bytes, which exceeds etcd's quota on {0}. Raise quota-backend-bytes, or repeat the command without --no-bump to discard the old revisions"
    )]
    Uncompacted(String, u64),
    #[error(
        "the wipe would erase local data. Copy what you need with talosctl copy, then accept the loss with{0}"
    )]
    LocalData(Command),
    #[error(
        "the state directory holds an unfinished restore with another value of {0}. Repeat the original command, or use a new --state directory"
    )]
    OtherRestore(&'static str),
    #[error(
        "the confirmed plan no longer applies: {0}. Start again with a new --state directory; the snapshot is source.snap in the current one"
    )]
    Outdated(&'static str),
    #[error(
        "etcd failed to start from the snapshot on {machine}: {cause}. Fix the cause, then erase its data with: {reset}"
    )]
    RecoveryFailed {
        machine: String,
        cause: String,
        reset: Command,
    },
    #[error(
        "etcd on {0} does not contain the snapshot's data. An old member may have returned: power it off, and start again with --rollback and a new --state directory"
    )]
    OtherData(String),
    #[error(transparent)]
    Occupied(crate::workstation::state::Occupied),
}

impl Refusal {
    pub(super) fn rule(&self) -> &'static str {
        match self {
            Self::HasQuorum(_) => "quorum",
            Self::Unaccounted { .. } | Self::NotOffline(_) | Self::UnknownOffline(_) => "members",
            Self::Unsuitable(..) | Self::Replaced(_) => "machine",
            Self::Rescue(..) => "rescue",
            Self::NoSource
            | Self::Unpack(_)
            | Self::Damaged(_)
            | Self::Empty
            | Self::Modified(_) => "snapshot",
            Self::OtherCluster(_) => "identity",
            Self::Encryption(..) => "encryption",
            Self::Version { .. } => "version",
            Self::Quota(..) | Self::Uncompacted(..) => "quota",
            Self::LocalData(_) => "local-data",
            Self::OtherRestore(_) | Self::Outdated(_) | Self::Occupied(_) => "journal",
            Self::RecoveryFailed { .. } | Self::OtherData(_) => "restored-data",
        }
    }
}

impl Error {
    pub(super) fn file(path: &Path) -> impl Fn(std::io::Error) -> Self + Copy {
        move |error| Self::File(path.to_owned(), error)
    }

    /// The plugin's exit codes have the same meanings.
    pub(super) fn exit_code(&self) -> u8 {
        match self {
            Self::NeedsConfirmation => 2,
            Self::Refused(_) => 3,
            _ => 1,
        }
    }
}
