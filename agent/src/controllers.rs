//! Runs all controllers and the watch on the cluster locks for one term of leadership.

mod backup;
mod cluster;
mod config_patch;
mod history;
mod holders;
mod machine;
mod operation;
mod pacing;
mod reset;

pub use self::holders::Holders;

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, BoxFuture};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use ichor_api::machine::TalosMachineStatus;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_k8s::Object;
use ichor_k8s::decode::Checked;
use ichor_lock::LeaseKey;
use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject};
use kube::core::PartialObjectMeta;
use kube::runtime::controller::{self, Action, Config, Controller};
use kube::runtime::reflector::{self, Store};
use kube::runtime::{PredicateConfig, WatchStreamExt, watcher};
use tokio_stream::wrappers::UnboundedReceiverStream;

use crate::error::PassError;
use crate::runtime::context::{Context, Wakes};
use crate::runtime::errors;
use crate::runtime::lease::{self, LOCK_LABEL};
use crate::status::activity;

/// The maximum number of concurrent reconciles of machines, and of clusters.
const CONCURRENCY: u16 = 64;

/// How long a leader waits for the initial lists of machines and clusters before it steps down.
/// Another replica or connection may succeed.
const LISTED_WITHIN: Duration = Duration::from_secs(60);

/// Runs one reconcile. A panic becomes an error and does not affect other objects.
pub(crate) fn pass(
    ctx: Arc<Context>,
    work: impl Future<Output = Result<Option<Duration>, PassError>> + Send + 'static,
) -> BoxFuture<'static, Result<Action, PassError>> {
    Box::pin(async move {
        let ended = AssertUnwindSafe(work).catch_unwind().await;
        // kube collects the reconciles that have returned in a random order. Returning one at a
        // time lets a simulation repeat.
        let _turn = ctx.returning.lock().await;
        tokio::task::yield_now().await;
        let again = ended.unwrap_or(Err(PassError::Panicked))?;
        Ok(again.map_or_else(Action::await_change, Action::requeue))
    })
}

async fn reconcile_machine(
    machine: Arc<TalosMachine>,
    ctx: Arc<Context>,
    state: Arc<machine::State>,
) -> Result<Option<Duration>, PassError> {
    // Allocate the large future only when its turn has come.
    let work = async { Box::pin(machine::reconcile(&ctx, &state, &machine)).await };
    state.pacing.run(work).await
}

async fn reconcile_cluster(
    cluster: Arc<TalosCluster>,
    ctx: Arc<Context>,
    state: Arc<cluster::State>,
) -> Result<Option<Duration>, PassError> {
    let result = cluster::reconcile(&ctx, &state, &cluster).await;
    if let (Err(error), Some(namespace), Some(name)) =
        (&result, &cluster.metadata.namespace, &cluster.metadata.name)
    {
        let observed = cluster.status.as_ref().and_then(|s| s.observed_generation);
        let conflicts = matches!(error, PassError::Write(error) if errors::is_conflict(error));
        if conflicts && observed != cluster.metadata.generation {
            // An edit also makes the webhook and the backup controller write the status.
            tokio::time::sleep(ctx.settings.wipe_poll / 4).await;
            ctx.wake_cluster_now(namespace, name);
        } else {
            // Otherwise the retry would be postponed until the next regular check.
            ctx.wake_cluster(namespace, name);
        }
    }
    result
}

fn on_error<K: kube::Resource<DynamicType = ()>>(
    object: Arc<K>,
    error: &PassError,
    ctx: Arc<Context>,
) -> Action {
    ctx.metrics.reconcile_errors.inc();
    tracing::warn!(
        kind = %K::kind(&()),
        namespace = object.meta().namespace,
        name = object.meta().name,
        error = errors::chain(error),
        "reconcile failed; retrying"
    );
    Action::requeue(ctx.settings.retry.min(Duration::from_secs(5)))
}

/// Hashes the user-written fields, whose changes trigger a reconcile. The agent's own status writes
/// are excluded, or they would trigger reconciles forever.
#[allow(clippy::unnecessary_wraps)] // the shape that predicates have
pub(crate) fn changed<K: kube::Resource>(object: &K, status: Option<&str>) -> Option<u64> {
    use std::hash::{DefaultHasher, Hash, Hasher};
    let meta = object.meta();
    let mut hasher = DefaultHasher::new();
    meta.generation.hash(&mut hasher);
    meta.annotations.hash(&mut hasher);
    meta.finalizers.hash(&mut hasher);
    meta.deletion_timestamp.is_some().hash(&mut hasher);
    status.hash(&mut hasher);
    Some(hasher.finish())
}

/// Also detects two status changes that the agent did not make: the webhook recording who waived
/// the last-worker rule, and removal steps on a machine that is not being deleted.
fn machine_changed(machine: &TalosMachine) -> Option<u64> {
    let status = machine.status.as_ref();
    let waiver = status.and_then(TalosMachineStatus::waiver);
    let begun = !machine.is_being_deleted() && status.is_some_and(|s| s.removal != waiver);
    let waived = waiver.and_then(|r| r.last_worker_waived_by);
    changed(machine, begun.then_some("begun").or(waived.as_deref()))
}

/// Drops an event whose object cannot be deserialized, for example because another release wrote
/// it. One such object must not block the others.
fn readable<K: kube::Resource<DynamicType = ()>>(
    event: watcher::Event<Checked<K>>,
) -> Option<watcher::Event<K>> {
    use watcher::Event::{Apply, Delete, Init, InitApply, InitDone};
    let read = |object: Checked<K>| {
        object
            .0
            .inspect_err(|bad| {
                tracing::error!(
                    kind = %K::kind(&()),
                    namespace = bad.metadata.namespace,
                    name = bad.metadata.name,
                    error = bad.error,
                    "Ichor does not manage this custom resource until it is fixed, because it does not match the agent's schema"
                );
            })
            .ok()
    };
    Some(match event {
        Apply(object) => Apply(read(object)?),
        InitApply(object) => InitApply(read(object)?),
        Delete(object) => Delete(read(object)?),
        Init => Init,
        InitDone => InitDone,
    })
}

/// Returns a cache of all objects of one kind, and a stream of those whose `key` changed.
pub(crate) fn watched<K: Object>(
    ctx: &Context,
    key: fn(&K) -> Option<u64>,
) -> (Store<K>, BoxStream<'static, Result<K, watcher::Error>>) {
    let (store, writer) = reflector::store();
    // Use small pages and drop the unused managedFields to save memory in large clusters.
    let stream = watcher(
        Api::<Checked<K>>::all(ctx.client.clone()),
        watcher::Config::default().page_size(100),
    )
    .default_backoff()
    .filter_map(|event| future::ready(event.map(readable).transpose()))
    .modify(|object| object.meta_mut().managed_fields = None)
    .reflect(writer)
    .applied_objects()
    .predicate_filter(key, PredicateConfig::default())
    .boxed();
    (store, stream)
}

/// Drives a controller of `K` and logs its watch errors. If the controller stops unexpectedly, the
/// leadership term ends, so that a leader is never idle.
async fn drive<K: Object, F>(
    ctx: &Context,
    controller: Controller<K>,
    reconcile: impl Fn(Arc<K>, Arc<Context>) -> F,
) where
    F: Future<Output = Result<Option<Duration>, PassError>> + Send + 'static,
{
    let kind = K::kind(&());
    controller
        .graceful_shutdown_on(ctx.stopping.clone().cancelled_owned())
        .run(
            move |object, ctx: Arc<Context>| pass(ctx.clone(), reconcile(object, ctx)),
            on_error::<K>,
            Arc::new(ctx.clone()),
        )
        .for_each(async |ended| match ended {
            Err(controller::Error::QueueError(error)) => {
                tracing::warn!(%kind, error = errors::chain(&error), "failed to list or watch; retrying");
            }
            Err(error @ controller::Error::RunnerError(_)) => {
                tracing::error!(%kind, %error, "the controller has failed");
            }
            Ok((object, _)) => tracing::debug!(name = object.name, %kind, "reconciled"),
            // `on_error` reports failed reconciles.
            Err(_) => {}
        })
        .await;
    if !ctx.stopping.is_cancelled() {
        tracing::error!(%kind, "the controller stopped unexpectedly");
        ctx.stopping.cancel();
    }
}

/// Gives up leadership if the initial lists time out.
async fn until_listed(ctx: &Context, machines: Store<TalosMachine>, clusters: Store<TalosCluster>) {
    let listed = async { tokio::join!(machines.wait_until_ready(), clusters.wait_until_ready()) };
    tokio::select! {
        () = ctx.stopping.cancelled() => {}
        _ = listed => {}
        () = tokio::time::sleep(LISTED_WITHIN) => {
            tracing::error!("failed to list TalosMachines and TalosClusters for {LISTED_WITHIN:?}; giving up leadership");
            ctx.step_down.notify_one();
        }
    }
}

/// Runs until `ctx.stopping` is set and all running reconciles have finished.
pub async fn run(ctx: Context, wakes: Wakes, holders: Holders) {
    let (machines, stream) = watched::<TalosMachine>(&ctx, machine_changed);
    let _ = ctx.cache.machines.set(machines.clone());
    let state = Arc::new(machine::State::new(&ctx, holders.clone()));
    let machine_controller = Controller::for_stream(stream, machines.clone())
        .with_config(Config::default().concurrency(CONCURRENCY))
        .watches(
            Api::<PartialObjectMeta<TalosCluster>>::all(ctx.client.clone()),
            watcher::Config::default(),
            {
                let ctx = ctx.clone();
                move |cluster| {
                    // Many changes to a TalosCluster can unblock a removal.
                    let namespace = cluster.namespace().unwrap_or_default();
                    activity::wake_removals(&ctx, &namespace, &cluster.name_any());
                    std::iter::empty()
                }
            },
        )
        .reconcile_on(UnboundedReceiverStream::new(wakes.machines));
    let machine_pass = move |machine, ctx| reconcile_machine(machine, ctx, Arc::clone(&state));
    let (clusters, stream) = watched::<TalosCluster>(&ctx, |cluster| changed(cluster, None));
    let _ = ctx.cache.clusters.set(clusters.clone());
    let objects = &ctx.metrics.objects;
    objects.watch(Arc::clone(&ctx.cache), ctx.stopping.clone());
    let state = Arc::new(cluster::State::new(&ctx, holders.clone()));
    let cluster_controller = Controller::for_stream(stream, clusters.clone())
        .with_config(Config::default().concurrency(CONCURRENCY))
        .reconcile_on(UnboundedReceiverStream::new(wakes.clusters));
    let cluster_pass = move |cluster, ctx| reconcile_cluster(cluster, ctx, Arc::clone(&state));
    let backups = backup::State::new(&ctx);
    let operations = operation::State {
        rollouts: holders.operations,
        backups: backups.clone(),
    };
    tokio::join!(
        drive(&ctx, machine_controller, machine_pass),
        drive(&ctx, cluster_controller, cluster_pass),
        until_listed(&ctx, machines, clusters),
        watch_locks(ctx.clone()),
        operation::run(ctx.clone(), operations, wakes.operations),
        Box::pin(backup::run(ctx.clone(), backups)),
        config_patch::run(&ctx),
        ctx.stopping
            .run_until_cancelled(Box::pin(history::run(&ctx))),
    );
}

/// Watches the cluster locks, to wake waiters when a lock is released and to track the expiry of
/// locks that are not renewed.
async fn watch_locks(ctx: Context) {
    let api: Api<DynamicObject> = Api::all_with(ctx.client.clone(), &lease::resource());
    let mut events = watcher(api, watcher::Config::default().labels(LOCK_LABEL))
        .default_backoff()
        .boxed();
    let mut holders: HashMap<LeaseKey, Option<String>> = HashMap::new();
    loop {
        let event = tokio::select! {
            () = ctx.stopping.cancelled() => return,
            event = events.next() => event,
        };
        let (object, gone) = match event {
            Some(Ok(watcher::Event::Apply(object) | watcher::Event::InitApply(object))) => {
                (object, false)
            }
            Some(Ok(watcher::Event::Delete(object))) => (object, true),
            Some(Ok(watcher::Event::Init | watcher::Event::InitDone)) => continue,
            Some(Err(error)) => {
                tracing::warn!(error = %error, "the watch on the cluster locks was interrupted; restarting the watch");
                continue;
            }
            None => return,
        };
        let namespace = object.metadata.namespace.clone().unwrap_or_default();
        let key = LeaseKey::new(&namespace, object.name_any());
        let record = (!gone).then(|| lease::record(&object));
        ctx.locks.observe(&key, record.as_ref());
        let holder = record.and_then(|record| record.held_by().map(str::to_owned));
        let Some(cluster) = object.labels().get(LOCK_LABEL) else {
            continue;
        };
        if holder.is_none() {
            activity::wake_removals(&ctx, &namespace, cluster);
            ctx.wake_waiters(&namespace, cluster);
        }
        let before = holders.insert(key, holder.clone());
        if before != Some(holder) {
            // The TalosCluster's status reports the lock holder.
            ctx.wake_cluster(&namespace, cluster);
        }
    }
}
