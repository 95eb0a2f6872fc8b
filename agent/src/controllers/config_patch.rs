//! The TalosConfigPatch controller: caches parsed patches, triggers the machines that a change affects,
//! and reports each patch's rollout in its status.

mod change;
pub(super) mod parser;
mod recorder;
mod removal;
mod reporter;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::StreamExt;
use ichor_api::TalosConfigPatch;
use ichor_diagnosis::findings::patch::problem;
use ichor_diagnosis::history::PatchSummary;
use ichor_k8s::decode::Checked;
use ichor_machine_config::ParsedPatch;
use kube::api::Api;
use kube::runtime::{WatchStreamExt, watcher};
use tokio::time::MissedTickBehavior;

use self::parser::Parser;
use self::reporter::Reporter;
use super::readable;
use crate::runtime::context::Context;
use crate::runtime::errors;
use crate::runtime::table::locked;
use crate::runtime::urgency::has_settled;

fn keep_blocked<'a>(ctx: &Context, all: impl Iterator<Item = &'a TalosConfigPatch>) {
    let blocked = all.filter(|p| problem(p).is_some()).cloned().collect();
    *locked(&ctx.cache.blocked_patches) = blocked;
}

/// Watches patches for one term of leadership.
pub async fn run(ctx: &Context) {
    let api = Api::<Checked<TalosConfigPatch>>::all(ctx.client.clone());
    let config = watcher::Config::default().page_size(100);
    // Batch the events: many patches may be applied at once, and each batch merges all again.
    let mut events = watcher(api, config)
        .default_backoff()
        .ready_chunks(1000)
        .boxed();
    let mut found: BTreeMap<String, TalosConfigPatch> = BTreeMap::new();
    let mut listed = BTreeMap::new();
    let mut reporter = Reporter::default();
    let mut wakes = Wakes::default();
    let mut parser = Parser::default();
    let mut look = tokio::time::interval(ctx.settings.observe / 6);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut again = tokio::time::interval(ctx.settings.observe);
    again.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        keep_blocked(ctx, found.values());
        let events = tokio::select! {
            // Handle events first: a status write based on a stale object is rejected.
            biased;
            () = ctx.stopping.cancelled() => return,
            events = events.next() => events,
            _ = again.tick() => {
                if let Some(changed) = read_again(ctx, &mut parser).await {
                    wakes.request(ctx, changed);
                    reporter.invalidate();
                }
                reporter.refresh_waits();
                reporter.report(ctx, &parser, &mut found).await;
                continue;
            }
            _ = look.tick() => {
                wakes.flush(ctx);
                reporter.report(ctx, &parser, &mut found).await;
                let summarize = |_| Arc::new(found.values().map(PatchSummary::of).collect());
                *locked(&ctx.cache.patch_summaries) = ctx.patches().map(summarize);
                continue;
            }
        };
        let Some(events) = events else { return };
        let mut changed: Option<BTreeSet<_>> = None;
        let note = |patch: &TalosConfigPatch| ctx.patch_changes().note(patch, ctx.clock.now());
        for event in events {
            let event = match event {
                // An object that cannot be deserialized can still be deleted.
                Ok(watcher::Event::Delete(Checked(Err(gone)))) => {
                    let gone = found.remove(&gone.metadata.uid.unwrap_or_default());
                    if let Some(gone) = &gone {
                        note(gone);
                    }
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
                    reporter.reset();
                    let before = std::mem::replace(&mut found, std::mem::take(&mut listed));
                    for (id, patch) in &before {
                        if !found.contains_key(id) {
                            note(patch);
                        }
                    }
                    for (id, patch) in &found {
                        let is_new = before.get(id).map_or_else(
                            || !has_settled(patch),
                            |old| old.metadata.generation != patch.metadata.generation,
                        );
                        if is_new {
                            note(patch);
                        }
                    }
                    let both = before.values().chain(found.values());
                    changed.get_or_insert_default().extend(both.map(cluster));
                }
                Some(watcher::Event::Apply(mut patch)) => {
                    patch.metadata.managed_fields = None;
                    if reporter.take_own_write(&patch) {
                        continue;
                    }
                    reporter.invalidate();
                    let known = found.get(&uid(&patch));
                    let is_new = known
                        .is_none_or(|old| old.metadata.generation != patch.metadata.generation);
                    if is_new {
                        note(&patch);
                    }
                    // Any other change of its status needs no new parse.
                    if is_new || known.is_some_and(|old| old.inactive() != patch.inactive()) {
                        changed.get_or_insert_default().insert(cluster(&patch));
                    }
                    found.insert(uid(&patch), patch);
                }
                Some(watcher::Event::Delete(patch)) => {
                    found.remove(&uid(&patch));
                    note(&patch);
                    changed.get_or_insert_default().insert(cluster(&patch));
                }
                None => {}
            }
        }
        if let Some(changed) = changed {
            let all = found.values().map(|patch| TalosConfigPatch {
                metadata: patch.metadata.clone(),
                spec: patch.spec.clone(),
                status: patch.inactive().and_then(|_| patch.status.clone()),
            });
            keep(ctx, parser.parse(ctx, all.collect()).await);
            wakes.request(ctx, changed);
            reporter.invalidate();
        }
    }
}

/// The namespaces and names of clusters.
type Clusters = BTreeSet<(String, String)>;

/// Requeues the machines of a cluster at once after the first change of its patches. Further changes
/// wait for the next flush, so that applying many patches does not probe every machine for each.
#[derive(Default)]
struct Wakes {
    recent: Clusters,
    postponed: Clusters,
}

impl Wakes {
    fn request(&mut self, ctx: &Context, clusters: Clusters) {
        for cluster in clusters {
            if self.recent.contains(&cluster) {
                self.postponed.insert(cluster);
            } else {
                ctx.wake_machines(&cluster.0, &cluster.1);
                self.recent.insert(cluster);
            }
        }
    }

    fn flush(&mut self, ctx: &Context) {
        let postponed = std::mem::take(self).postponed;
        self.request(ctx, postponed);
    }
}

fn cluster(patch: &TalosConfigPatch) -> (String, String) {
    let namespace = patch.metadata.namespace.clone().unwrap_or_default();
    (namespace, patch.spec.cluster_ref.name.clone())
}

fn uid(patch: &TalosConfigPatch) -> String {
    patch.metadata.uid.clone().unwrap_or_default()
}

fn keep(ctx: &Context, all: Vec<ParsedPatch>) {
    // Any parse can find that a Secret has changed.
    let before = ctx.patches().unwrap_or_default();
    for new in all.iter().filter(|new| new.patch.spec.patch_from.is_some()) {
        if before.iter().any(|old| {
            old.patch.metadata.uid == new.patch.metadata.uid && old.entries != new.entries
        }) {
            ctx.patch_changes().note(&new.patch, ctx.clock.now());
        }
    }
    *locked(&ctx.cache.patches) = Some(Arc::new(all));
}

/// Parses the patches again if they depend on Secrets or TalosClusters, which are not watched here.
/// If that changes the cache, returns the clusters whose patches have other entries.
async fn read_again(ctx: &Context, parser: &mut Parser) -> Option<Clusters> {
    let patches = ctx.patches().unwrap_or_default();
    let is_secret = |said: &ParsedPatch| said.patch.spec.patch_from.is_some();
    if !patches.iter().any(is_secret) && !parser.has_images() {
        return None;
    }
    let all = patches.iter().map(|said| said.patch.clone()).collect();
    let all = parser.parse(ctx, all).await;
    let both = all.iter().zip(patches.iter());
    let changed = both.filter(|(new, old)| new.entries != old.entries);
    let changed: Clusters = changed.map(|(new, _)| cluster(&new.patch)).collect();
    if changed.is_empty() && !parser.has_new_text {
        return None;
    }
    keep(ctx, all);
    Some(changed)
}
