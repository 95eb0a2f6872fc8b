//! Converts the objects that an earlier release stored. No controller knows those releases.
//!
//! The migration runs while `status.formatVersion` of a TalosCluster is absent or lower, and writes
//! that marker last. Every step can be repeated, because the agent can stop at any write, and
//! because an older pod drops the marker and the new fields when it leads again. The controllers
//! therefore keep writing the evidence from which the steps derive those fields.

mod hold;
mod machines;
mod patches;

use std::cmp::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use ichor_api::TalosCluster;
use ichor_api::conditions::HEALTHY;
use ichor_api::migration::{FORMAT_VERSION, MigrationHold, RULES_VERSION};
use kube::ResourceExt as _;

pub use self::patches::{INACTIVE_MARK, has_old_status, mark_as_current};
use crate::error::{PassError, Unsupported};
use crate::runtime::context::Context;
use crate::runtime::failpoint;
use crate::status::{events, write_partial};

/// How soon a controller checks again whether the migration has ended.
const POLL: Duration = Duration::from_millis(250);

/// Migrates the objects of `cluster` if necessary, and updates the hold of an earlier migration.
/// Returns the stored cluster, or `None` if the agent must change nothing in it.
pub async fn run(ctx: &Context, cluster: TalosCluster) -> Result<Option<TalosCluster>, PassError> {
    let migrated = match cluster.format_version().cmp(&FORMAT_VERSION) {
        Ordering::Less => migrate(ctx, &cluster).await,
        Ordering::Equal => follow(ctx, &cluster).await,
        Ordering::Greater => Err(Unsupported::NewerFormat(cluster.format_version()).into()),
    };
    match migrated {
        Ok(stored) => Ok(stored.or(Some(cluster))),
        // The CRD of machines is gone, so only the teardown is left.
        Err(PassError::Read(error)) if error.is_undefined() && cluster.is_being_deleted() => {
            Ok(Some(cluster))
        }
        Err(PassError::Unsupported(cause)) => {
            tracing::error!(cluster = cluster.name_any(), "{cause}");
            events::unsupported_format(ctx, &cluster, &cause).await;
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

async fn migrate(ctx: &Context, cluster: &TalosCluster) -> Result<Option<TalosCluster>, PassError> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let patches = patches::migrate(ctx, &namespace, &name).await?;
    let mut hold = None;
    // The webhook can write the status of a new cluster, but only an agent writes conditions.
    if cluster.condition(HEALTHY).is_some() {
        let machines = ctx.reader.machines_of(&namespace, &name).await?;
        for machine in machines.iter().filter(|machine| machine.status.is_some()) {
            write_partial(&ctx.client, machine, |s| machines::migrate(s, &patches)).await?;
            failpoint::hit("migration-after-machine");
        }
        hold = hold::new(ctx, cluster, &machines).await?;
    }
    failpoint::hit("migration-before-marker");
    let marked = store(ctx, cluster, hold).await?;
    failpoint::hit("migration-after-marker");
    if marked.format_version() != FORMAT_VERSION {
        return Err(Unsupported::OutdatedCrds.into());
    }
    Ok(Some(marked))
}

/// Counts a kind whose CRD was deleted as having no objects, so that an uninstallation can finish.
fn or_none<T>(listed: Result<Vec<T>, PassError>) -> Result<Vec<T>, PassError> {
    match listed {
        Err(PassError::Read(error)) if error.is_undefined() => Ok(Vec::new()),
        listed => listed,
    }
}

/// Removes the work that a user has resumed, or that has ended, from the hold.
async fn follow(ctx: &Context, cluster: &TalosCluster) -> Result<Option<TalosCluster>, PassError> {
    if cluster.status.iter().all(|s| s.migration_hold.is_none()) {
        return Ok(None);
    }
    let stored = store(ctx, cluster, hold::remaining(ctx, cluster).await?).await?;
    if stored.migration_hold().is_none() {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        ctx.wake_machines(&namespace, &name);
        ctx.wake_operations(&namespace, &name);
    }
    Ok(Some(stored))
}

async fn store(
    ctx: &Context,
    cluster: &TalosCluster,
    hold: Option<MigrationHold>,
) -> kube::Result<TalosCluster> {
    write_partial(&ctx.client, cluster, |status| {
        status.format_version = Some(FORMAT_VERSION);
        // The plugin needs this to resume a cluster that is being deleted, which gets no other update.
        status.agent_version = Some(concat!("v", env!("CARGO_PKG_VERSION")).to_owned());
        // While work is held, the old version lets a repeated migration hold that work again.
        if hold.is_none() {
            status.upgrade.get_or_insert_default().rules_version = Some(RULES_VERSION);
        }
        status.migration_hold = hold;
    })
    .await
}

/// Whether the controllers may change the objects of the named cluster, according to the cache.
/// Objects without a TalosCluster are not gated.
pub fn is_done(ctx: &Context, namespace: &str, name: &str) -> bool {
    let store = ctx.cache.clusters.get();
    let is_listed = store.is_some_and(|store| store.wait_until_ready().now_or_never().is_some());
    let cluster = ctx.watched_cluster(namespace, name);
    is_listed && cluster.is_none_or(|cluster| cluster.format_version() == FORMAT_VERSION)
}

/// When to reconcile an object of the named cluster again, if the object must not be changed yet.
pub async fn delay(
    ctx: &Context,
    namespace: &str,
    name: &str,
) -> Result<Option<Duration>, PassError> {
    let is_done = is_done(ctx, namespace, name);
    Ok(match ctx.watched_cluster(namespace, name) {
        Some(cluster) if cluster.format_version() > FORMAT_VERSION => Some(ctx.settings.observe),
        // The watch may not have reported a cluster that was restored together with its objects.
        None if is_done => {
            let cluster = ctx.reader.get::<TalosCluster>(namespace, name).await?;
            cluster.map(|_| POLL)
        }
        _ => (!is_done).then_some(POLL),
    })
}
