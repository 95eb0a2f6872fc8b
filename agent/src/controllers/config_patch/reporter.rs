//! Decides when the status of each patch is written.
//!
//! One machine's progress changes the status of all its patches. A new result is written at once,
//! and mere progress at a limited rate, so that writes do not grow with patches times machines.
//!
//! A new `Ready` reason or a failed machine appears in the status within about five seconds.

use std::collections::{BTreeMap, HashSet};

use futures::{FutureExt as _, StreamExt as _};
use ichor_api::config_patch::TalosConfigPatchStatus;
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_machine_config::{SharedWanted, boot};

use super::change::Change;
use super::parser::Parser;
use super::recorder::Recorder;
use super::status::{self, MachineView};
use super::uid;
use crate::migrate;
use crate::runtime::context::Context;
use crate::runtime::errors;
use crate::status::write;

/// The number of `status.machines` items after which one round writes no more progress.
const PROGRESS_ITEMS: usize = 256;

/// A write counts as at least this many items.
const ITEMS_PER_WRITE: usize = 32;

/// Each write costs the API server several milliseconds of CPU, which other clients also need.
const CONCURRENT_WRITES: usize = 2;

/// The state that is kept between rounds of status writes.
#[derive(Default)]
pub(super) struct Reporter {
    /// The versions of the machines, if the last round left nothing to write but wait reasons.
    reported: Option<Vec<Option<String>>>,
    /// Whether the last round skipped a change of wait reasons.
    has_skipped_waits: bool,
    /// Whether changes of wait reasons are being written.
    writes_waits: bool,
    /// The position of the first patch whose progress the last round postponed.
    next: usize,
    /// The UID and version of each write that the watch has not returned yet.
    written: HashSet<(String, Option<String>)>,
    recorder: Recorder,
}

impl Reporter {
    /// Makes the next round run even if no machine has changed.
    pub fn invalidate(&mut self) {
        self.reported = None;
    }

    /// Makes the next rounds also write the reasons for waiting, which change often.
    pub fn refresh_waits(&mut self) {
        self.writes_waits = true;
        if self.has_skipped_waits {
            self.invalidate();
        }
    }

    /// Whether a watch event returns one of these writes. It may be older than the last response.
    pub fn take_own_write(&mut self, patch: &TalosConfigPatch) -> bool {
        self.written.remove(&version(patch))
    }

    /// Starts again after the patches were listed.
    pub fn reset(&mut self) {
        *self = Self {
            recorder: std::mem::take(&mut self.recorder),
            ..Self::default()
        };
    }

    /// Updates the status of the patches in `found` from the cached machines.
    pub async fn report(
        &mut self,
        ctx: &Context,
        parser: &Parser,
        found: &mut BTreeMap<String, TalosConfigPatch>,
    ) {
        // Until the machines are listed, every patch would appear to match none.
        let listed = ctx.cache.machines.get();
        let listed = listed.and_then(|all| all.wait_until_ready().now_or_never());
        let (Some(patches), Some(_)) = (ctx.patches(), listed) else {
            return;
        };
        let mut machines = ctx.watched();
        machines.retain(|machine| machine.has_finalizer() && !machine.is_being_deleted());
        // A machine whose approval was withdrawn before it joined never gets a patch.
        machines.retain(|machine| machine.spec.approved || machine.identity().node_id.is_some());
        let versions = machines
            .iter()
            .map(|machine| machine.metadata.resource_version.clone());
        let versions = versions.collect();
        let writes_waits = std::mem::take(&mut self.writes_waits);
        if patches.is_empty() || self.reported.as_ref() == Some(&versions) {
            return;
        }
        let (mut wanted, mut views) = (SharedWanted::new(&patches), Vec::new());
        for machine in &machines {
            views.push(MachineView::new(wanted.of(machine), machine));
            // The other controllers' watches run in the same task.
            tokio::task::yield_now().await;
        }
        let failed: Vec<&TalosMachine> = machines
            .iter()
            .map(AsRef::as_ref)
            .filter(|machine| boot::active_failure(&patches, machine).is_some())
            .collect();

        self.has_skipped_waits = false;
        self.recorder.retain(found);
        let (mut items, mut postponed, mut writes) = (0, None, Vec::new());
        let mut is_migrating = false;
        let numbered = patches.iter().enumerate().cycle();
        for (position, said) in numbered.skip(self.next).take(patches.len()) {
            let Some(patch) = found.get(&uid(&said.patch)) else {
                continue;
            };
            let namespace = patch.metadata.namespace.as_deref().unwrap_or_default();
            let cluster = &patch.spec.cluster_ref.name;
            // The migration of such a patch runs when its TalosCluster is created.
            let is_orphan = ctx.watched_cluster(namespace, cluster).is_none();
            if !migrate::is_done(ctx, namespace, cluster)
                || (is_orphan && migrate::has_old_status(patch))
            {
                is_migrating = true;
                continue;
            }
            tokio::task::coop::consume_budget().await;
            let mut new = status::of(patch, said, &views, parser.ignored_images(patch), &failed);
            new.observed_secret_version = parser.secret_version(patch);
            new.change = self
                .recorder
                .change(patch, said, parser.secret_version(patch));
            match Change::between(patch.status.as_ref(), &new) {
                Change::None => continue,
                Change::Waits if !writes_waits => {
                    self.has_skipped_waits = true;
                    continue;
                }
                Change::Waits | Change::Progress if items >= PROGRESS_ITEMS => {
                    postponed.get_or_insert(position);
                    continue;
                }
                Change::Waits | Change::Progress => {
                    items += new.machines.len().max(ITEMS_PER_WRITE);
                }
                Change::Result => {}
            }
            writes.push(store(ctx, patch, new).boxed());
        }
        drop((wanted, views));
        let responses = futures::stream::iter(writes).buffer_unordered(CONCURRENT_WRITES);
        let responses: Vec<Option<TalosConfigPatch>> = responses.collect().await;

        let is_complete =
            !is_migrating && postponed.is_none() && responses.iter().all(Option::is_some);
        self.reported = is_complete.then_some(versions);
        self.writes_waits = writes_waits && !is_complete;
        self.next = postponed.unwrap_or_default();
        for patch in responses.into_iter().flatten() {
            self.written.insert(version(&patch));
            found.insert(uid(&patch), patch);
        }
    }
}

fn version(patch: &TalosConfigPatch) -> (String, Option<String>) {
    (uid(patch), patch.metadata.resource_version.clone())
}

/// Writes the status, and returns the stored patch.
async fn store(
    ctx: &Context,
    patch: &TalosConfigPatch,
    new: TalosConfigPatchStatus,
) -> Option<TalosConfigPatch> {
    match write(&ctx.client, patch, |status| *status = new).await {
        Ok(mut written) => {
            written.metadata.managed_fields = None;
            Some(written)
        }
        Err(error) => {
            if !errors::is_conflict(&error) && !errors::is_not_found(&error) {
                tracing::warn!(patch = patch.metadata.name, %error, "failed to update the TalosConfigPatch status");
            }
            None
        }
    }
}
