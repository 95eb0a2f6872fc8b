//! The TalosConfigPatch controller: caches parsed patches, triggers the machines that a change affects,
//! and reports each patch's rollout in its status.

pub(super) mod parser;
mod removal;
mod status;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, PoisonError};

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_machine_config::{Said, Wanted, boot, depends_on_status, wanted};
use kube::api::Api;
use kube::core::DeserializeGuard;
use kube::runtime::{WatchStreamExt, watcher};
use tokio::time::MissedTickBehavior;

use self::parser::Parser;
use super::readable;
use crate::runtime::context::Context;
use crate::runtime::errors;

/// Watches patches for one term of leadership.
pub async fn run(ctx: &Context) {
    let api = Api::<DeserializeGuard<TalosConfigPatch>>::all(ctx.client.clone());
    let config = watcher::Config::default().page_size(100);
    // Batch the events: many patches may be applied at once, and each batch merges all again.
    let mut events = watcher(api, config)
        .default_backoff()
        .ready_chunks(1000)
        .boxed();
    let mut found: HashMap<String, TalosConfigPatch> = HashMap::new();
    let mut listed = HashMap::new();
    // The UIDs of the patches that were last parsed with their status.
    let mut with_status: BTreeSet<String> = BTreeSet::new();
    let mut told = None;
    let mut parser = Parser::default();
    let mut look = tokio::time::interval(ctx.settings.observe / 6);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut again = tokio::time::interval(ctx.settings.observe);
    again.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let events = tokio::select! {
            // Handle events first: a status write based on a stale object is rejected.
            biased;
            () = ctx.stopping.cancelled() => return,
            events = events.next() => events,
            _ = again.tick() => {
                read_again(ctx, &mut parser).await;
                told = None;
                tell_all(ctx, &parser, &mut found, &mut told, true).await;
                continue;
            }
            _ = look.tick() => {
                tell_all(ctx, &parser, &mut found, &mut told, false).await;
                continue;
            }
        };
        let Some(events) = events else { return };
        told = None;
        let mut changed: Option<BTreeSet<_>> = None;
        for event in events {
            let event = match event {
                // An object that cannot be deserialized can still be deleted.
                Ok(watcher::Event::Delete(DeserializeGuard(Err(gone)))) => {
                    let gone = found.remove(&gone.metadata.uid.unwrap_or_default());
                    let of = gone.as_ref().map(cluster);
                    changed.get_or_insert_default().extend(of);
                    continue;
                }
                Ok(event) => event,
                Err(error) => {
                    let error = errors::chain(&error);
                    tracing::warn!(error, "failed to watch TalosConfigPatches; retrying");
                    continue;
                }
            };
            match readable(event) {
                Some(watcher::Event::Init) => listed.clear(),
                Some(watcher::Event::InitApply(mut patch)) => {
                    patch.metadata.managed_fields = None;
                    listed.insert(uid(&patch), patch);
                }
                Some(watcher::Event::InitDone) => {
                    let before = std::mem::replace(&mut found, std::mem::take(&mut listed));
                    let both = before.values().chain(found.values());
                    changed.get_or_insert_default().extend(both.map(cluster));
                }
                Some(watcher::Event::Apply(mut patch)) => {
                    patch.metadata.managed_fields = None;
                    let (generation, of) = (patch.metadata.generation, cluster(&patch));
                    let reads_differently =
                        depends_on_status(&patch) != with_status.contains(&uid(&patch));
                    let before = found.insert(uid(&patch), patch);
                    // Any other change of its status needs no new parse.
                    if reads_differently
                        || before.is_none_or(|before| before.metadata.generation != generation)
                    {
                        changed.get_or_insert_default().insert(of);
                    }
                }
                Some(watcher::Event::Delete(patch)) => {
                    found.remove(&uid(&patch));
                    changed.get_or_insert_default().insert(cluster(&patch));
                }
                None => {}
            }
        }
        if let Some(changed) = changed {
            with_status.clear();
            let all = found.values().cloned().map(|mut patch| {
                if depends_on_status(&patch) {
                    with_status.insert(uid(&patch));
                } else {
                    patch.status = None;
                }
                patch
            });
            keep(ctx, parser.parse(ctx, all.collect()).await, changed);
        }
    }
}

fn cluster(patch: &TalosConfigPatch) -> (String, String) {
    let namespace = patch.metadata.namespace.clone().unwrap_or_default();
    (namespace, patch.spec.cluster_ref.name.clone())
}

fn uid(patch: &TalosConfigPatch) -> String {
    patch.metadata.uid.clone().unwrap_or_default()
}

/// Caches the parsed patches and requeues the machines of `clusters`.
fn keep(ctx: &Context, all: Vec<Said>, clusters: BTreeSet<(String, String)>) {
    let mut patches = ctx.patches.write().unwrap_or_else(PoisonError::into_inner);
    *patches = Some(Arc::new(all));
    drop(patches);
    for (namespace, cluster) in clusters {
        ctx.wake_machines(&namespace, &cluster);
    }
}

/// Parses the patches again if they depend on Secrets or TalosClusters, which are not watched here.
async fn read_again(ctx: &Context, parser: &mut Parser) {
    let patches = ctx.patches().unwrap_or_default();
    let is_secret = |said: &Said| said.patch.spec.patch_from.is_some();
    if !patches.iter().any(is_secret) && !parser.has_images() {
        return;
    }
    let all = patches.iter().map(|said| said.patch.clone()).collect();
    let all = parser.parse(ctx, all).await;
    let both = all.iter().zip(patches.iter());
    let changed = both.filter(|(new, old)| new.entries != old.entries);
    let changed = changed.map(|(new, _)| cluster(&new.patch)).collect();
    keep(ctx, all, changed);
}

/// Updates each patch's status from the cached machines, unless their versions still match `told`.
/// A change to only the reason for waiting is written only if `tells_more` is set.
async fn tell_all(
    ctx: &Context,
    parser: &Parser,
    found: &mut HashMap<String, TalosConfigPatch>,
    told: &mut Option<Vec<Option<String>>>,
    tells_more: bool,
) {
    let Some(patches) = ctx.patches() else {
        return;
    };
    // Until the machines are listed, every patch would appear to match none.
    let listed = ctx.machines.get();
    if listed
        .and_then(|all| all.wait_until_ready().now_or_never())
        .is_none()
    {
        return;
    }
    let mut machines = ctx.watched();
    machines.retain(|machine| machine.has_finalizer() && !machine.is_being_deleted());
    let versions = machines
        .iter()
        .map(|machine| machine.metadata.resource_version.clone());
    let versions = versions.collect();
    if told.as_ref() == Some(&versions) {
        return;
    }
    let machines: Vec<(Arc<TalosMachine>, Wanted)> = machines
        .into_iter()
        .map(|machine| {
            let wanted = wanted(&patches, &machine);
            (machine, wanted)
        })
        .collect();
    let failed: Vec<&TalosMachine> = machines
        .iter()
        .map(|(machine, _)| machine.as_ref())
        .filter(|machine| boot::active_failure(&patches, machine).is_some())
        .collect();
    let each = patches.iter().filter_map(|said| {
        let patch = found.get(&uid(&said.patch))?;
        Some(
            status::update(
                ctx,
                patch,
                said,
                &machines,
                parser.ignored_images(patch),
                &failed,
                tells_more,
            )
            .boxed(),
        )
    });
    let each: Vec<BoxFuture<'_, _>> = each.collect();
    let written = futures::stream::iter(each).buffer_unordered(16);
    let written: Vec<Option<TalosConfigPatch>> = written.collect().await;
    *told = written.iter().all(Option::is_some).then_some(versions);
    for mut patch in written.into_iter().flatten() {
        patch.metadata.managed_fields = None;
        found.insert(uid(&patch), patch);
    }
}
