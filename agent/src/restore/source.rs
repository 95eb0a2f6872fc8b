//! Fetches snapshots from the surviving control planes, a file or a bucket.

use std::fs::{self, File};
use std::path::Path;

use ichor_backup::catalog::Stored;
use ichor_backup::layers::Identities;
use ichor_backup::snapshot::Error::Incomplete;
use ichor_backup::store::{self, Store};
use ichor_backup::{bump, catalog};
use ichor_talos::recovery::ETCD_DATABASE;
use ichor_talos::{TalosClient, TalosConfig};
use ichor_text::count;
use jiff::Timestamp;

use super::RestoreArgs;
use super::args::Check;
use super::copies::RESCUE;
use super::database::{Database, PARTIAL, download, keep};
use super::error::{Error, Refusal, Result};
use super::journal::{Progress, Target};
use super::observe::{Observed, Service, connect, observe};
use crate::workstation::output::detail;

/// Takes a snapshot of a running member, which needs no quorum.
pub(super) async fn snapshot(client: &TalosClient, state: &Path) -> Result<Database> {
    let path = state.join(PARTIAL);
    download(client.etcd_snapshot().await?, &path).await?;
    Database::open(&path)
}

/// Copies a machine's database. Returns `None` if it has none, or a damaged one.
pub(super) async fn rescue(
    config: &TalosConfig,
    (name, address): (&str, &str),
    observed: &Observed,
    state: &Path,
) -> Result<Option<Database>> {
    let name = name.replace('/', "_");
    // A member that is too busy to report its status may still be writing.
    let is_busy = observed.service == Service::Running && observed.status.is_none();
    let mut interruption = is_busy.then_some(Error::Stalled);
    if observed.status.is_some() {
        match snapshot(&connect(config, address)?, state).await {
            Ok(database) => return save(&name, database).map(Some),
            Err(Error::Refused(Refusal::Damaged(cause))) if !matches!(cause, Incomplete(_)) => {}
            Err(error) => interruption = Some(error),
        }
    }
    // A member that has restarted without quorum serves no snapshot.
    let client = connect(config, address)?;
    let (directory, file) = ETCD_DATABASE.rsplit_once('/').unwrap_or_default();
    let files = client.directory(directory).await?;
    if !files.iter().any(|name| name == file) {
        detail(format_args!("{name}: no database"));
        return Ok(None);
    }
    let path = state.join(PARTIAL);
    // A copy is inconsistent if etcd writes to the file meanwhile.
    for _ in 0..2 {
        let file = download(client.etcd_database().await?, &path).await?;
        bump::append_hash(&file).map_err(Error::file(&path))?;
        match Database::open(&path) {
            Err(Error::Refused(Refusal::Damaged(cause))) => detail(format_args!("{name}: {cause}")),
            result => return save(&name, result?).map(Some),
        }
    }
    // The database of a running member is not known to be damaged: its writes may have torn the copies.
    if let Some(error) = interruption {
        return Err(error);
    }
    let damaged = format!("damaged-{name}-{}.snap", Timestamp::now().as_second());
    let kept = keep(&path, &damaged)?;
    detail(format_args!(
        "{name}: saved the damaged database as {}",
        kept.display()
    ));
    Ok(None)
}

/// Saves the databases that are left when a restore resumes, because they may have accepted writes since.
/// Returns the machines that could not be read, and that may be resetting.
pub(super) async fn rescue_again(
    args: &RestoreArgs,
    config: &TalosConfig,
    machines: &[Target],
    progress: &Progress,
) -> Result<Vec<String>> {
    let mut unread = Vec::new();
    let has_database = |seen: &Observed| seen.has_data && !seen.is_stopping;
    for machine in machines.iter().filter(|m| m.partition.is_some()) {
        let look = async || observe(&connect(config, &machine.address)?).await;
        let attempt = async {
            let seen = look().await?;
            if has_database(&seen) {
                let place = (machine.name.as_str(), machine.address.as_str());
                rescue(config, place, &seen, &args.state).await?;
            }
            Ok::<_, Error>(())
        };
        let Err(error) = attempt.await else { continue };
        // The reset of an earlier run can take effect at any time.
        if progress.resets.contains_key(&machine.name)
            && !look().await.is_ok_and(|seen| has_database(&seen))
        {
            detail(format_args!(
                "Warning: {} may be resetting, and is rescued again if it returns with its data: {error}",
                machine.name
            ));
            unread.push(machine.name.clone());
            continue;
        }
        let refusal = Refusal::Rescue(machine.name.clone(), Box::new(error));
        args.require(Check::Rescue, Err(refusal))?;
    }
    Ok(unread)
}

/// A later run replaces a copy only if the data is unchanged. The hash differs every time.
fn save(name: &str, database: Database) -> Result<Database> {
    let (revision, bytes) = (database.summary.revision, database.contents.bytes());
    let file = format!("{RESCUE}{name}-{revision}-{bytes:x}.snap");
    let database = database.keep_as(&file)?;
    detail(format_args!(
        "{name}: saved revision {revision} as {}",
        database.path.display()
    ));
    Ok(database)
}

/// Copies the snapshot `from` into the state directory. Also returns its exact location.
pub(super) async fn fetch(args: &RestoreArgs, from: &str) -> Result<(Database, String)> {
    let identities = match &args.identity {
        Some(path) => Identities::parse(&read(path)?).map_err(Refusal::Unpack)?,
        None => Identities::default(),
    };
    let partial = args.state.join(PARTIAL);
    let Some(location) = from.strip_prefix("s3://") else {
        let file = File::open(from).map_err(Error::file(Path::new(from)))?;
        let database = Database::unpack(file, &identities, &partial)?;
        return Ok((database, from.to_owned()));
    };
    let (bucket, key) = location.split_once('/').unwrap_or((location, ""));
    let store = open_store(args, bucket)?;
    let key = if key.is_empty() || key.ends_with('/') {
        let all = catalog::snapshots(&store, key.trim_end_matches('/')).await?;
        let dated = without_misdated(&all, bucket, crate::runtime::time::now());
        select(dated, bucket).ok_or_else(|| Error::EmptyPrefix(from.to_owned()))?
    } else {
        key.to_owned()
    };
    let location = format!("s3://{bucket}/{key}");
    detail(format_args!("Downloading {location}"));
    let reader = match store.reader(&key).await {
        // Stores that keep objects as files do not all return 404 for a directory.
        Err(error) => {
            let below = catalog::snapshots(&store, &key).await.unwrap_or_default();
            return Err(if below.is_empty() {
                error.into()
            } else {
                Error::MissingSlash(location)
            });
        }
        Ok(reader) => reader,
    };
    let database = Database::unpack(reader, &identities, &partial)?;
    match catalog::manifest(&store, &key).await {
        Ok(Some(manifest)) if manifest.snapshot.sha256 != database.summary.sha256 => {
            return Err(Refusal::Modified(location).into());
        }
        Ok(_) => {}
        Err(error) => detail(format_args!(
            "Warning: the backup was not compared with its manifest: {error}"
        )),
    }
    Ok((database, location))
}

/// Skips the backups that are dated in the future. If all are, this computer's clock is wrong.
fn without_misdated<'s>(all: &'s [Stored], bucket: &str, now: jiff::Timestamp) -> &'s [Stored] {
    let first = all
        .iter()
        .position(|stored| !catalog::is_misdated(stored.taken_at, now))
        .unwrap_or(0);
    if first > 0 {
        detail(format_args!(
            "Warning: skipped {} dated in the future, such as s3://{bucket}/{}. Check this computer's clock, or name the backup with --from",
            count(first, "backup"),
            all[0].key
        ));
    }
    &all[first..]
}

/// The key of the newest backup that did not fail verification, or else of the newest upload.
fn select(all: &[Stored], bucket: &str) -> Option<String> {
    let Some(first) = all.iter().position(|stored| !stored.is_unverified()) else {
        let newest = all.first()?;
        detail("Warning: no backup here has a manifest, so the newest upload may be damaged.");
        return Some(newest.key.clone());
    };
    if first > 0 {
        detail(format_args!(
            "Warning: skipped {} that Ichor did not verify. The newest is s3://{bucket}/{}",
            count(first, "newer upload"),
            all[0].key
        ));
    }
    for stored in all.iter().filter(|stored| !stored.is_unverified()).take(5) {
        detail(format_args!("Found s3://{bucket}/{}", stored.key));
    }
    Some(all[first].key.clone())
}

fn open_store(args: &RestoreArgs, bucket: &str) -> Result<Store> {
    let variable = |name: &'static str| {
        std::env::var(name)
            .ok()
            .filter(|value| !value.is_empty())
            .ok_or(Error::Credentials(name))
    };
    Ok(Store::new(&store::Config {
        endpoint: args.s3_endpoint.clone(),
        region: args
            .s3_region
            .clone()
            .or_else(|| variable("AWS_DEFAULT_REGION").ok()),
        bucket: bucket.to_owned(),
        virtual_hosted: args.s3_virtual_hosted,
        ca: args.s3_ca.as_deref().map(read).transpose()?,
        access_key_id: variable("AWS_ACCESS_KEY_ID")?,
        secret_access_key: variable("AWS_SECRET_ACCESS_KEY")?,
        session_token: variable("AWS_SESSION_TOKEN").ok(),
    })?)
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).map_err(Error::file(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_future_backup_is_selected_only_if_there_is_no_other() {
        let at = |day: i64| jiff::Timestamp::from_second(day * 86_400).unwrap();
        let all = [9, 2, 1].map(|day| Stored {
            key: day.to_string(),
            size: 1,
            taken_at: at(day),
            has_manifest: true,
        });
        for (today, expected) in [(9, "9"), (3, "2"), (0, "9")] {
            assert_eq!(
                select(without_misdated(&all, "b", at(today)), "b").unwrap(),
                expected
            );
        }
    }
}
