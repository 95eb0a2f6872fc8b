//! Tells the user when an override of a patch, or the undo of a new one, reaches the machines, and what can delay it.

use ichor_api::TalosCluster;
use ichor_api::conditions::READY;
use ichor_diagnosis::advice;
use ichor_diagnosis::findings::obstacles;
use ichor_fleet::Request;
use ichor_fleet::patch::{Patching, SETTLE, SETTLE_WITHOUT_PATCHES, is_managed, settle_time};
use ichor_machine_config as machine_config;
use ichor_machine_config::{Consent, ParsedPatch, changes, on_record, wanted};
use ichor_rollout::Wait;
use k8s_openapi::jiff::SignedDuration;

use super::{Finished, Run};
use crate::client::resources::{self, name_of};
use crate::plan::judge::lock_line;
use crate::plan::snapshot::Snapshot;
use crate::plan::write::Action;
use crate::ui::error::{Error, ichor};

/// The assessment of the machine that changes first.
#[derive(Default)]
struct First {
    waits: Vec<Wait>,
    /// An unhealthy machine, or other work that holds the cluster lock.
    other: Option<String>,
    /// Whether the waits apply only to the settings that restart a service.
    is_gated: bool,
    unchecked: Vec<String>,
    /// Whether no machine lacks a value.
    is_finished: bool,
}

impl Run<'_> {
    pub(super) async fn add_timing(&self, finished: &mut Finished) {
        let gated = self.gated;
        // After a dry run the patch still exists, so the advised `start` would roll it out.
        let is_deleted_by_undo =
            gated.is_undo && gated.action() == Action::DeletePatch && !gated.session.is_dry();
        let is_urgent = gated.overridden || is_deleted_by_undo;
        let (Action::UpdatePatch | Action::DeletePatch, Some(cluster), true) =
            (gated.action(), self.gathered.cluster(), is_urgent)
        else {
            return;
        };
        let patches = self.patches().await;
        let without = if patches.is_ok() {
            SETTLE_WITHOUT_PATCHES
        } else {
            SETTLE
        };
        let defaults = [SETTLE, without].map(|text| {
            text.parse()
                .map(SignedDuration::unsigned_abs)
                .unwrap_or_default()
        });
        let settle = settle_time(cluster, patches.as_deref().unwrap_or_default(), defaults);
        let settle = SignedDuration::try_from(settle).unwrap_or_default();
        let first = Box::pin(async { self.first(cluster, &patches?).await }).await;
        let is_started = gated.start.is_some_and(|start| start.marker().is_some());
        let closed = ichor_schedule::window::check(cluster, gated.session.clock().now).err();
        let first = first.unwrap_or_else(|error| First {
            waits: Vec::from_iter(closed.filter(|_| !is_started).map(Wait::Closed)),
            is_gated: true,
            unchecked: vec![format!("what may delay the change: {error}")],
            ..First::default()
        });
        if first.is_finished && (self.wanted.is_live || !gated.overridden) {
            return finished.note("No machine is waiting for the change.");
        }
        let waits = first.waits.iter().map(Wait::to_string).chain(first.other);
        let waits = waits.collect::<Vec<_>>().join("; ");
        finished.note(&if !waits.is_empty() {
            let effect = if first.is_gated {
                "service restarts"
            } else {
                "machine changes"
            };
            format!("No {effect} yet: {waits}.")
        } else if is_started {
            let unless = format!("another patch changed in the last {settle:#}");
            format!("The first machine changes now, unless {unless}.")
        } else {
            let skip = match gated.action() {
                Action::DeletePatch if !gated.session.is_dry() => format!(
                    ":\n  {}{}",
                    ichor("start", format!("tcp/{}", gated.name)),
                    gated.session.here()
                ),
                _ => ", repeat the command with --start.".to_owned(),
            };
            let delay = format!("{settle:#} (spec.configuration.settle)");
            format!("The first machine changes in {delay}. To start now{skip}")
        });
        if first.waits.iter().any(|w| matches!(w, Wait::Closed(_))) {
            let here = gated.session.given.at(&self.gathered.namespace);
            let start = advice::start(&format!("tcp/{}", gated.name), &here);
            finished.note(&start.lines().collect::<Vec<_>>().join("\n"));
        }
        for fact in first.unchecked {
            finished.note(&format!("Not checked: {fact}"));
        }
        let spec = serde_json::from_value(self.gathered.object["spec"].clone());
        let consent = spec.map(|spec| Consent::of(&spec)).unwrap_or_default();
        if self.wanted.write.patch_text().is_some_and(|text| {
            machine_config::entries(text, &consent)
                .is_ok_and(|all| machine_config::wait_for_boot(&all))
        }) {
            finished.note("Some settings of the patch take effect only after a reboot, which this command does not start.");
        }
        for warning in obstacles(cluster, gated.session.clock()) {
            finished.note(&warning);
        }
    }

    /// The patches after the change, which a dry run has not stored.
    async fn patches(&self) -> Result<Vec<ParsedPatch>, Error> {
        let gated = self.gated;
        let stored = resources::patches(gated.session, Some(&self.gathered.namespace)).await?;
        let changed = stored.into_iter().filter_map(|patch| {
            if name_of(&patch.metadata) != gated.name {
                return Some(ParsedPatch::new(patch));
            }
            let entries = machine_config::preview_secret(
                self.wanted.write.patch_text()?,
                &Consent::of(&patch.spec),
            );
            Some(ParsedPatch { patch, entries })
        });
        Ok(changed.collect())
    }

    async fn first(&self, cluster: &TalosCluster, patches: &[ParsedPatch]) -> Result<First, Error> {
        let (session, clock) = (self.gated.session, self.gated.session.clock());
        let snapshot = Snapshot::read(session, name_of(&cluster.metadata)).await?;
        let all = &snapshot.machines.iter().collect::<Vec<_>>();
        let patching = Patching {
            cluster,
            patches,
            all,
            now: clock.now,
        };
        let mut candidates = Vec::new();
        for machine in all {
            let Some((queued, entries)) = &patching.next(machine) else {
                continue;
            };
            let mut first = First {
                waits: Vec::from_iter(queued.clone()),
                ..First::default()
            };
            if queued.is_none() && !entries.is_empty() {
                let start = self.gated.start.and_then(|start| start.marker());
                let request = Request::Patch {
                    machine,
                    all,
                    entries,
                    start,
                };
                let found = snapshot.fleet(session, request).await.assess(0);
                (first.waits, first.is_gated) = (found.waits, true);
                first
                    .unchecked
                    .extend(found.unchecked.iter().map(|&f| snapshot.unchecked(f)));
            }
            let is_free = first.waits.is_empty();
            candidates.push(first);
            if is_free {
                break;
            }
        }
        let first = candidates.into_iter().min_by_key(|c| c.waits.len());
        let holder = snapshot.lock.holder(cluster, clock).map(|(lock, _)| lock);
        let holder = holder.filter(|lock| !lock.operation.starts_with("configure "));
        let lock = holder.map(|l| format!("the cluster lock is {}", lock_line(Some(&l), clock)));
        let unhealthy = all
            .iter()
            .filter(|m| first.is_none() && is_managed(m) && !m.is(READY));
        let mut unhealthy =
            unhealthy.filter(|m| !changes(&wanted(patches, m), on_record(m)).is_empty());
        let unhealthy = unhealthy
            .next()
            .map(|m| format!("{} is not Ready", name_of(&m.metadata)));
        Ok(First {
            is_finished: first.is_none() && unhealthy.is_none(),
            other: unhealthy.or(lock),
            ..first.unwrap_or_default()
        })
    }
}
