//! Why a backup attempt failed.

use std::io;

use ichor_api::common::{MESSAGE, one_line};
use ichor_api::conditions::BackupReason;
use ichor_backup::layers::RecipientError;
use ichor_backup::{pipeline, snapshot, store};
use ichor_k8s::reader::ReadError;
use ichor_schedule::window::WindowError;
use ichor_talos::CallError;
use ichor_text::printable;

use crate::runtime::credentials::CredentialsError;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("the TalosCluster does not exist or has no spec.backup")]
    NotConfigured,
    #[error("spec.backup.{0}")]
    Schedule(#[from] WindowError),
    #[error("spec.backup.{0}")]
    Recipients(#[from] RecipientError),
    #[error("spec.backup.s3.{0}")]
    Location(#[from] store::ConfigError),
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error(transparent)]
    Bucket(#[from] store::Error),
    #[error(transparent)]
    Machines(#[from] ReadError),
    /// Each control plane, with the reason why it was rejected.
    #[error("no etcd member can supply a snapshot ({})", .0.join("; "))]
    NoSource(Vec<String>),
    #[error("{0} did not send its snapshot: {cause}", cause = transfer_cause(.1))]
    Transfer(String, io::Error),
    #[error("the snapshot from {0} is unusable: {1}")]
    Snapshot(String, pipeline::Error),
    #[error(
        "the agent cannot write its temporary files: {0}. Check the free disk space on its node, its /tmp volume and --backup-spool-mib"
    )]
    Spool(io::Error),
    #[error(transparent)]
    Upload(pipeline::Error),
    #[error(
        "the upload was abandoned, because the bucket or the recipients in spec.backup changed"
    )]
    DestinationChanged,
    #[error("the upload was abandoned, because spec.backup cannot be read again: {0}")]
    Unconfirmed(ReadError),
    #[error("the attempt took more than two hours")]
    TimedOut,
}

/// Keeps only the root cause of a network failure, because the message already names the machine.
fn transfer_cause(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(CallError::Unreachable(chain)) => {
            let root = chain.rsplit(": ").next().unwrap_or(chain);
            format!("its Talos API is unreachable ({root})")
        }
        _ => error.to_string(),
    }
}

impl Failure {
    pub(super) fn reason(&self) -> BackupReason {
        use snapshot::Error::{Database, NoMetadata, Record};
        match self {
            Self::NotConfigured | Self::Schedule(_) | Self::Recipients(_) | Self::Location(_) => {
                BackupReason::BackupNotConfigured
            }
            Self::Credentials(_) | Self::Bucket(store::Error::Config(_)) => {
                BackupReason::BackupCredentialsInvalid
            }
            Self::Bucket(_) => BackupReason::BucketUnavailable,
            Self::Snapshot(_, pipeline::Error::Snapshot(Database(_) | Record(_) | NoMetadata)) => {
                BackupReason::DatabaseDamaged
            }
            Self::Machines(_) | Self::NoSource(_) | Self::Transfer(..) | Self::Snapshot(..) => {
                BackupReason::SnapshotFailed
            }
            Self::Spool(_) => BackupReason::SpoolUnavailable,
            Self::Upload(pipeline::Error::Store(_))
            | Self::DestinationChanged
            | Self::Unconfirmed(_) => BackupReason::UploadFailed,
            Self::Upload(_) => BackupReason::ReadBackFailed,
            Self::TimedOut => BackupReason::BackupTimedOut,
        }
    }

    /// The cause, as one printable line.
    pub(super) fn cause(&self) -> String {
        one_line(&printable(&self.to_string()), MESSAGE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_transfer_names_the_machine_and_the_root_cause() {
        let chain = "EtcdSnapshot on 192.0.2.3:50000: transport error: timed out";
        let error = io::Error::other(CallError::Unreachable(chain.to_owned()));
        let failure = Failure::Transfer("cp-3".to_owned(), error);
        assert_eq!(
            failure.cause(),
            "cp-3 did not send its snapshot: its Talos API is unreachable (timed out)"
        );
        assert_eq!(failure.reason(), BackupReason::SnapshotFailed);
    }
}
