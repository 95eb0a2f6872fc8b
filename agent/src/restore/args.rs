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
    #[arg(long, value_name = "SOURCE")]
    pub(super) from: Option<String>,
    /// The age private key that decrypts the snapshot.
    #[arg(long, short, env = "ICHOR_AGE_IDENTITY", value_name = "FILE")]
    pub(super) identity: Option<PathBuf>,
    /// Directory for the journal and for unencrypted copies of the database.
    #[arg(long, default_value = "ichor-restore", value_name = "DIRECTORY")]
    pub(super) state: PathBuf,
    /// Rescue the data, run the checks and show the plan, without changing any machine.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Keep the snapshot's revision. You must then reboot the workers.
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
