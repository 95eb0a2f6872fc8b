//! One backup attempt: list, snapshot, verify, upload, read back, write the manifest and prune.
//!
//! Housekeeping never prevents a backup:
//!
//! - Other objects under the prefix are ignored.
//! - A backup whose manifest cannot be read, for example in an archive storage class, is not pruned. The Warning Event
//!   `BackupsSkipped` names it.
//! - If a deletion is refused, the other old backups are still deleted, and `BackedUp` has the reason `PruneFailed`.
//! - If listing is denied, the agent relies on the TalosCluster's status, prunes nothing, and records `BackupsSkipped`.

use std::sync::Arc;
use std::time::Duration;

use ichor_api::TalosCluster;
use ichor_api::backup::{BackupRecord, BackupSpec, BackupTrigger, LISTED};
use ichor_api::common::{MESSAGE, one_line};
use ichor_api::conditions::BackupReason;
use ichor_backup::catalog::{self, Catalog, Manifest, Owner};
use ichor_backup::layers::Recipients;
use ichor_backup::pipeline::Prepared;
use ichor_backup::spool::Spool;
use ichor_backup::store::{self, Config, Store};
use ichor_schedule::window::next_time;
use ichor_talos::config::TalosConfig;
use ichor_text::printable;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use tokio::time::timeout;

use super::failure::Failure;
use super::source::{self, Source};
use super::status::Outcome;
use crate::runtime::context::Context;
use crate::runtime::requests::reread;
use crate::runtime::time;
use crate::safeguards::restore;
use crate::status::events;

const TIMEOUT: Duration = Duration::from_hours(2);

pub(super) struct Request<'a> {
    pub trigger: BackupTrigger,
    /// The UID of the TalosOperation.
    pub operation: Option<String>,
    /// The user who requested a manual backup.
    pub requested_by: Option<&'a str>,
    pub machine: Option<&'a str>,
}

/// A cluster's bucket, and the backups in it.
pub(super) struct Bucket<'a> {
    ctx: &'a Context,
    cluster: &'a TalosCluster,
    spec: &'a BackupSpec,
    talos: Arc<TalosConfig>,
    store: Store,
    owner: Owner,
    catalog: Catalog,
    /// Why the bucket cannot be listed.
    unlisted: Option<store::Error>,
}

impl<'a> Bucket<'a> {
    /// Lists the bucket, so that retries cause no load on etcd while the store is down.
    pub(super) async fn open(ctx: &'a Context, cluster: &'a TalosCluster) -> Result<Self, Failure> {
        // Admission fails open for administrators, so the spec can be invalid.
        let spec = cluster.spec.backup.as_ref().ok_or(Failure::NotConfigured)?;
        if let Some(schedule) = &spec.schedule {
            next_time(schedule, spec.time_zone.as_deref(), time::now())?;
        }
        Recipients::parse(&spec.recipients)?;
        let mut config = Config::from_spec(&spec.s3)?;
        let namespace = cluster.namespace().unwrap_or_default();
        let secret = &spec.s3.credentials_secret_ref.name;
        (config.access_key_id, config.secret_access_key) =
            ctx.credentials.bucket(&namespace, secret).await?;
        let store = (ctx.open_bucket)(&config)?;
        let talos = ctx.credentials.talos(cluster).await?;
        let owner = Owner::new(cluster.backup_prefix(), cluster.name_any(), &talos.ca_pem);
        let limit = if spec.keep == 0 { LISTED } else { usize::MAX };
        let listing = timeout(TIMEOUT, Catalog::read(&store, &owner, limit, time::now())).await;
        let (catalog, unlisted) = match listing.map_err(|_| Failure::TimedOut)? {
            Ok(catalog) => (catalog, None),
            Err(error) if error.permits_upload() => (Catalog::default(), Some(error)),
            Err(error) => return Err(error.into()),
        };
        Ok(Self {
            ctx,
            cluster,
            spec,
            talos,
            store,
            owner,
            catalog,
            unlisted,
        })
    }

    /// The backups in the bucket, and those in the status that the bucket cannot confirm or refute.
    pub(super) fn records(&self) -> Vec<BackupRecord> {
        let listed = self.catalog.backups.iter().take(LISTED);
        let mut all: Vec<_> = listed.map(record).collect();
        let location = self.cluster.backup_location();
        let status = self.cluster.backup_status();
        let status = status.filter(|status| Some(&status.location) == location.as_ref());
        for backup in status.into_iter().flat_map(|status| &status.verified) {
            if self.unlisted.is_some() || self.catalog.is_unreadable(&backup.key) {
                let newer = all.iter().rposition(|b| b.taken_at > backup.taken_at);
                all.insert(newer.map_or(0, |index| index + 1), backup.clone());
            }
        }
        all.truncate(LISTED);
        all
    }

    /// The outcome if no backup is due. It fails if nothing shows that the bucket is usable.
    pub(super) fn listed(&self) -> Result<Outcome, Failure> {
        match (&self.unlisted, self.records()) {
            (Some(error), all) if all.is_empty() => Err(error.clone().into()),
            (_, all) => Ok(Outcome::Listed(all)),
        }
    }

    pub(super) async fn take(mut self, request: &Request<'_>) -> Result<Outcome, Failure> {
        // The operation's last status write was lost, or a restore undid it.
        let is_requested = |backup: &&Manifest| {
            request.operation.is_some() && backup.operation == request.operation
        };
        if let Some(backup) = self.catalog.backups.iter().find(is_requested) {
            return Ok(Outcome::Taken {
                backup: record(backup),
                all: self.records(),
                pruned: Ok(()),
            });
        }
        let uploaded = {
            let ctx = self.ctx;
            let _spool = ctx.spool.lock().await;
            let uploaded = timeout(TIMEOUT, Box::pin(self.upload(request))).await;
            uploaded.unwrap_or(Err(Failure::TimedOut))
        };
        if matches!(uploaded, Err(Failure::Upload(_) | Failure::TimedOut)) {
            Box::pin(self.prune_failed()).await;
            Box::pin(self.report_pruned()).await;
        }
        let backup = uploaded?;
        tracing::info!(
            cluster = self.owner.cluster,
            endpoint = self.spec.s3.endpoint,
            bucket = self.spec.s3.bucket,
            key = backup.key,
            bytes = backup.size,
            "backup verified"
        );
        Box::pin(self.warn_about_skipped()).await;
        let pruned = Box::pin(self.prune()).await;
        Box::pin(self.report_pruned()).await;
        Ok(Outcome::Taken {
            backup,
            all: self.records(),
            pruned,
        })
    }

    async fn upload(&mut self, request: &Request<'_>) -> Result<BackupRecord, Failure> {
        let taken_at = loop {
            let now = Timestamp::from_second(time::now().as_second()).unwrap_or_default();
            let key = self.owner.key(now);
            if !self.catalog.contains(&key) && self.records().iter().all(|b| b.key != key) {
                break now;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        };
        let (source, prepared) = self.snapshot(request.machine).await?;
        let manifest = Manifest {
            version: catalog::VERSION,
            key: self.owner.key(taken_at),
            size: prepared.size,
            cluster: self.owner.cluster.clone(),
            cluster_identity: self.owner.identity.clone(),
            taken_at,
            trigger: request.trigger,
            operation: request.operation.clone(),
            requested_by: request.requested_by.map(str::to_owned),
            machine: source.machine,
            talos_version: source.talos_version,
            etcd_version: source.status.version,
            recipients: self.spec.recipients.clone(),
            snapshot: prepared.summary.clone(),
        };
        self.confirm_destination().await?;
        prepared
            .upload(&self.store, &manifest.key)
            .await
            .map_err(Failure::Upload)?;
        let backup = record(&manifest);
        self.catalog
            .add(&self.store, manifest)
            .await
            .map_err(|error| Failure::Upload(error.into()))?;
        Ok(backup)
    }

    /// The spec may have changed while the listing, other backups or the snapshot delayed the upload.
    async fn confirm_destination(&self) -> Result<(), Failure> {
        let current = reread(&self.ctx.reader, self.cluster).await;
        current
            .map_err(Failure::Unconfirmed)?
            .and_then(|cluster| cluster.spec.backup)
            .filter(|spec| spec.s3 == self.spec.s3 && spec.recipients == self.spec.recipients)
            .map(drop)
            .ok_or(Failure::DestinationChanged)
    }

    async fn report_pruned(&self) {
        for key in &self.catalog.pruned {
            tracing::info!(cluster = self.owner.cluster, key, "old backup deleted");
        }
        events::backups_pruned(self.ctx, self.cluster, &self.catalog.pruned).await;
    }

    async fn warn_about_skipped(&self) {
        if let Some(key) = self.catalog.misdated.first() {
            let note = format!(
                "backups that are dated in the future ({}) are neither listed nor pruned, for example {key}. Check the clock of the agent's Node, or delete them",
                self.catalog.misdated.len()
            );
            events::backup_warning(self.ctx, self.cluster, "BackupsMisdated", &note).await;
        }
        let note = match (&self.unlisted, self.catalog.unreadable.as_slice()) {
            (Some(error), _) => format!("older backups are not checked or pruned: {error}"),
            (None, [(key, error), others @ ..]) => format!(
                "backups with unreadable manifests ({}) are not pruned. The newest is {key}: {error}",
                others.len() + 1
            ),
            (None, []) => return,
        };
        let note = one_line(&printable(&note), MESSAGE);
        events::backup_warning(self.ctx, self.cluster, "BackupsSkipped", &note).await;
    }

    /// Tries each member until one supplies a valid snapshot.
    async fn snapshot(&self, machine: Option<&str>) -> Result<(Source, Prepared), Failure> {
        let limit = u64::from(self.ctx.settings.backup_spool_mib) << 20;
        let mut last = Failure::NoSource(Vec::new());
        for source in source::candidates(self.ctx, self.cluster, &self.talos, machine).await? {
            let spool = Spool::new(std::env::temp_dir(), limit).map_err(Failure::Spool)?;
            let recipients = Recipients::parse(&self.spec.recipients)?;
            last = match source.snapshot(recipients, spool).await {
                Ok(prepared) => return Ok((source, prepared)),
                Err(failure @ Failure::Spool(_)) => return Err(failure),
                Err(failure) => failure,
            };
            let (reason, cause) = (last.reason(), last.cause());
            tracing::warn!(cluster = self.owner.cluster, cause, "snapshot rejected");
            if reason == BackupReason::DatabaseDamaged {
                events::backup_warning(self.ctx, self.cluster, reason.as_str(), &cause).await;
            }
        }
        Err(last)
    }

    async fn prune(&mut self) -> Result<(), store::Error> {
        if let Some(error) = &self.unlisted
            && self.spec.keep > 0
        {
            return Err(error.clone());
        }
        let keep = self.keep().await;
        self.catalog.prune(&self.store, keep).await
    }

    /// Each failed attempt can leave an object, so this cannot wait for a successful backup.
    async fn prune_failed(&mut self) {
        let keep = self.keep().await;
        if let Err(error) = self.catalog.prune_failed(&self.store, keep).await {
            tracing::warn!(cluster = self.owner.cluster, %error, "failed uploads are not deleted");
        }
    }

    /// `spec.backup.keep`, or zero if nothing may be deleted now. After a restore, the older objects
    /// may hold the only copy of the lost data.
    async fn keep(&self) -> usize {
        let namespace = self.cluster.namespace().unwrap_or_default();
        let current = reread(&self.ctx.reader, self.cluster).await.ok().flatten();
        if current.is_none_or(|current| current.spec.backup != self.cluster.spec.backup) {
            return 0;
        }
        if let Err(hold) = restore::check(self.ctx, &namespace, &self.owner.cluster).await {
            tracing::info!(cluster = self.owner.cluster, %hold, "old backups are not pruned");
            return 0;
        }
        self.spec.keep.try_into().unwrap_or(0)
    }
}

fn record(manifest: &Manifest) -> BackupRecord {
    BackupRecord {
        key: manifest.key.clone(),
        taken_at: Time(manifest.taken_at),
        trigger: manifest.trigger,
        size: manifest.size.try_into().unwrap_or(i64::MAX),
        database_size: manifest.snapshot.size.try_into().unwrap_or(i64::MAX),
        revision: manifest.snapshot.revision,
        machine: manifest.machine.chars().take(253).collect(),
    }
}
