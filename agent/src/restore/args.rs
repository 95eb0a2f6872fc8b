//! The command line of `ichor-agent restore`.

use std::path::PathBuf;
use std::time::Duration;

use ichor_talos::address::NodeAddress;

use crate::runtime::settings::duration;

const AFTER_HELP: &str = "\
Examples:
  # Show what a restore from the surviving control plane would lose
  kubectl ichor restore --nodes 10.0.0.1 --offline cp-2,cp-3 --dry-run

  # Restore the newest backup in a bucket
  kubectl ichor restore --nodes 10.0.0.1,10.0.0.2,10.0.0.3 --from s3://backups/prod/ --identity key.txt

Bucket credentials are read from AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN.
To resume an interrupted restore, run the same command again.";

/// The flags of a restore.
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct RestoreArgs {
    /// Addresses of the control planes.
    #[arg(long, short, required = true, value_delimiter = ',', value_name = "ADDRESS", value_parser = NodeAddress::parse)]
    pub(super) nodes: Vec<NodeAddress>,
    /// A talosconfig with the role os:admin. Defaults to ~/.talos/config.
    #[arg(long, env = "TALOSCONFIG", value_name = "FILE")]
    pub(super) talosconfig: Option<PathBuf>,
    /// A snapshot or database file, s3://BUCKET/KEY, or s3://BUCKET/PREFIX/ for the newest backup there.
    /// Defaults to the newest data on the control planes.
    ///
    /// The source can be a backup from Ichor or talos-backup, a file from talosctl etcd snapshot, or a copy of
    /// /var/lib/etcd/member/snap/db. Such a copy has no checksum, so only its structure is checked. Under a prefix,
    /// uploads that Ichor did not verify and backups that are dated in the future are used only if there is nothing else.
    #[arg(long, value_name = "SOURCE")]
    pub(super) from: Option<String>,
    /// The age private key that decrypts the snapshot.
    #[arg(long, short, env = "ICHOR_AGE_IDENTITY", value_name = "FILE")]
    pub(super) identity: Option<PathBuf>,
    /// Directory for the journal and for unencrypted copies of the database.
    ///
    /// rescue-*.snap is a control plane's data. If etcd did not respond there, the copy can lack the last moments before a
    /// crash. If the member has quorum, the copy is deleted again unless you confirm the restore.
    ///
    /// discarded-*.snap is rescued data that was newer than the restored snapshot, and may be the only copy of those changes.
    /// damaged-*.snap is a database that failed verification.
    ///
    /// source.snap is the selected snapshot, and upload.snap is its copy for Talos. Each new plan overwrites both.
    ///
    /// A resumed restore rescues the remaining databases again, but restores the source that you confirmed. To restore
    /// later writes instead, start again with a new directory.
    #[arg(long, default_value = "ichor-restore", value_name = "DIRECTORY")]
    pub(super) state: PathBuf,
    /// Rescue the data, run the checks and show the plan, without changing any machine.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Keep the snapshot's revision. You must then reboot the workers.
    ///
    /// For etcd 3.6 and 3.7, the restore normally raises the revision. Old watches then fail with 410 Gone, which makes
    /// kubelets and controllers reload their caches. Resource versions become 16-digit numbers.
    #[arg(long)]
    pub(super) no_bump: bool,
    /// How long to wait without progress.
    #[arg(long, default_value = "20m", value_parser = duration, value_name = "DURATION")]
    pub(super) timeout: Duration,
    /// How long a request without a visible effect is awaited before it is repeated; for tests.
    #[arg(long, default_value = "2m", value_parser = duration, hide = true)]
    pub(super) resend_after: Duration,

    /// Names or addresses of control planes that are powered off, and that you will wipe before
    /// reconnecting them.
    ///
    /// A machine in maintenance mode counts as wiped. Name it here anyway, and wipe its old disk, if other hardware has taken
    /// its address or only its STATE partition was wiped. Members are matched by host name or address, so power off any
    /// machine whose name you reuse.
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "NAME",
        help_heading = "Consent"
    )]
    pub(super) offline: Vec<String>,
    /// Volumes and directories that may be erased, as the plan names them, or '*' for all.
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "NAME",
        help_heading = "Consent"
    )]
    pub(super) accept_data_loss: Vec<String>,
    /// Replace an etcd cluster that still has quorum.
    #[arg(long, help_heading = "Consent")]
    pub(super) rollback: bool,
    /// Continue although this check fails.
    ///
    /// rescue: each existing database can be copied.
    ///
    /// identity: the snapshot is from this cluster, judged by its Kubernetes CA if that is known.
    ///
    /// encryption: each machine can decrypt the snapshot's Secrets. KMS and 192-bit AES-GCM keys cannot be tested.
    ///
    /// version: the machines run the snapshot's etcd minor version, or the next one.
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "CHECK",
        help_heading = "Consent"
    )]
    pub(super) skip_check: Vec<Check>,
    /// Do not ask for confirmation.
    #[arg(long, short, help_heading = "Consent")]
    pub(super) yes: bool,

    /// URL of the S3 service. Defaults to Amazon S3.
    #[arg(
        long,
        env = "AWS_ENDPOINT_URL",
        value_name = "URL",
        help_heading = "Bucket"
    )]
    pub(super) s3_endpoint: Option<String>,
    /// Region of the bucket. Defaults to the variable AWS_DEFAULT_REGION, then to us-east-1.
    #[arg(
        long,
        env = "AWS_REGION",
        value_name = "REGION",
        help_heading = "Bucket"
    )]
    pub(super) s3_region: Option<String>,
    /// Put the bucket's name in the host name instead of the path.
    #[arg(long, help_heading = "Bucket")]
    pub(super) s3_virtual_hosted: bool,
    /// PEM certificates to trust for the S3 service.
    #[arg(long, value_name = "FILE", help_heading = "Bucket")]
    pub(super) s3_ca: Option<PathBuf>,
}

/// A check that can be waived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Check {
    Rescue,
    Identity,
    Encryption,
    Version,
}
