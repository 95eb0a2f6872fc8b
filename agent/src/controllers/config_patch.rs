//! The TalosConfigPatch controller: caches parsed patches, triggers the machines that a change affects,
//! and reports each patch's rollout in its status.

pub(super) mod parser;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, PoisonError};

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use ichor_api::common::set_condition;
use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason, PatchReason, READY};
use ichor_api::config_patch::{PatchState, PatchedMachine, TalosConfigPatchStatus};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_machine_config::patch_text::PatchError;
use ichor_machine_config::{Said, Wanted, boot, is_dormant, is_of, wanted};
use ichor_rules::shell::Command;
use ichor_rules::text;
use ichor_rules::unique::is_of_one_cluster;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::Api;
use kube::core::DeserializeGuard;
use kube::runtime::{WatchStreamExt, watcher};
use tokio::time::MissedTickBehavior;

use self::parser::Parser;
use super::readable;
use crate::cluster::status::write;
use crate::procedures::configure::{refusal, reverted};
use crate::runtime::context::Context;
use crate::runtime::errors;

/// How many machines a status names: those that need somebody come first.
const TOLD: usize = 200;

/// Watches patches for one term of leadership.
pub async fn run(ctx: &Context) {
    let api = Api::<DeserializeGuard<TalosConfigPatch>>::all(ctx.client.clone());
    let config = watcher::Config::default().page_size(100);
    // Many may be applied at once, and all of them are laid together anew.
    let mut events = watcher(api, config)
        .default_backoff()
        .ready_chunks(1000)
        .boxed();
    let mut found: HashMap<String, TalosConfigPatch> = HashMap::new();
    let mut listed = HashMap::new();
    let mut told = None;
    let mut parser = Parser::default();
    let mut look = tokio::time::interval(ctx.settings.observe / 6);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut again = tokio::time::interval(ctx.settings.observe);
    again.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let events = tokio::select! {
            // What is new comes first: a status that stands on anything older is refused.
            biased;
            () = ctx.stopping.cancelled() => return,
            events = events.next() => events,
            _ = again.tick() => {
                read_again(ctx, &mut parser).await;
                told = None;
                tell_all(ctx, &mut found, &mut told, true).await;
                continue;
            }
            _ = look.tick() => {
                tell_all(ctx, &mut found, &mut told, false).await;
                continue;
            }
        };
        let Some(events) = events else { return };
        told = None;
        let mut changed: Option<BTreeSet<_>> = None;
        for event in events {
            let event = match event {
                // What cannot be read can still go.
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
                    let dormant = is_dormant(&patch);
                    let before = found.insert(uid(&patch), patch);
                    // Its own status is no change.
                    if before.is_none_or(|before| {
                        before.metadata.generation != generation || is_dormant(&before) != dormant
                    }) {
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
            let all = found.values().cloned().map(|mut patch| {
                if !is_dormant(&patch) {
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

/// Keeps what patches say, and has the machines of `clusters` looked at.
fn keep(ctx: &Context, all: Vec<Said>, clusters: BTreeSet<(String, String)>) {
    let mut patches = ctx.patches.write().unwrap_or_else(PoisonError::into_inner);
    *patches = Some(Arc::new(all));
    drop(patches);
    for (namespace, cluster) in clusters {
        ctx.wake_machines(&namespace, &cluster);
    }
}

/// Reads anew what stands in Secrets.
async fn read_again(ctx: &Context, parser: &mut Parser) {
    let patches = ctx.patches().unwrap_or_default();
    let stands_in_one = |said: &Said| said.patch.spec.patch_from.is_some();
    if !patches.iter().any(stands_in_one) {
        return;
    }
    let all = patches.iter().map(|said| said.patch.clone()).collect();
    let all = parser.parse(ctx, all).await;
    let both = all.iter().zip(patches.iter());
    let changed = both.filter(|(new, old)| new.entries != old.entries);
    let changed = changed.map(|(new, _)| cluster(&new.patch)).collect();
    keep(ctx, all, changed);
}

/// Writes how far each patch has come, by what was last watched of its machines. Nothing is worked out where those
/// stand as they did when all was `told`; what only waits for another thing is written where it `tells_more`.
async fn tell_all(
    ctx: &Context,
    found: &mut HashMap<String, TalosConfigPatch>,
    told: &mut Option<Vec<Option<String>>>,
    tells_more: bool,
) {
    let Some(patches) = ctx.patches() else {
        return;
    };
    // Before the machines are listed each patch would seem to reach none.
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
    let broken: Vec<&Said> = patches
        .iter()
        .filter(|said| said.entries.is_err())
        .collect();
    let failed: Vec<&TalosMachine> = machines
        .iter()
        .map(|(machine, _)| machine.as_ref())
        .filter(|machine| boot::active_failure(&patches, machine).is_some())
        .collect();
    let each = patches.iter().filter_map(|said| {
        let patch = found.get(&uid(&said.patch))?;
        Some(tell(ctx, patch, said, &machines, &broken, &failed, tells_more).boxed())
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

/// Answers the patch as it stands then.
async fn tell(
    ctx: &Context,
    patch: &TalosConfigPatch,
    said: &Said,
    machines: &[(Arc<TalosMachine>, Wanted)],
    broken: &[&Said],
    failed: &[&TalosMachine],
    tells_more: bool,
) -> Option<TalosConfigPatch> {
    let mut told: Vec<PatchedMachine> = machines
        .iter()
        .filter(|(machine, wanted)| {
            let mut all = wanted.iter();
            said.entries.is_ok()
                && said.reaches(machine)
                && all.any(|(entry, (_, last))| said.says(entry, last))
        })
        .map(|(machine, wanted)| stands(said, machine, wanted, broken, failed))
        .collect();
    told.sort_by_key(|machine| (machine.state == PatchState::Applied, machine.name.clone()));
    let count = |state| {
        let count = told.iter().filter(|m| m.state == state).count();
        i32::try_from(count).unwrap_or(i32::MAX)
    };
    let applied = count(PatchState::Applied);
    let staged = count(PatchState::Staged);
    let refused = count(PatchState::Refused);
    let meant = i32::try_from(told.len()).unwrap_or(i32::MAX);
    let first = |state| {
        let machine = told.iter().find(|machine| machine.state == state);
        machine.map_or_else(String::new, |m| {
            // That message already names the machine that failed.
            if m.reason == ConfigurationReason::Reverted.as_str() {
                m.message.clone()
            } else {
                format!("{}: {}", m.name, m.message)
            }
        })
    };
    let is_conflict = |m: &PatchedMachine| m.reason == ConfigurationReason::Conflict.as_str();
    let namespace = patch.metadata.namespace.as_deref().unwrap_or_default();
    let needs_reboot = |m: &&PatchedMachine| {
        m.state == PatchState::Staged || m.reason == ConfigurationReason::RebootPending.as_str()
    };
    let rebooting = i32::try_from(told.iter().filter(needs_reboot).count()).unwrap_or(i32::MAX);
    let machines = text::count(meant, "machine");
    let (reason, message) = match &said.entries {
        Err(why @ PatchError::Dormant) => {
            let edit = Command::new("kubectl edit")
                .object(
                    "talosconfigpatch",
                    patch.metadata.name.as_deref().unwrap_or_default(),
                )
                .namespace(namespace);
            (
                PatchReason::NotActedOn,
                format!(
                    "{why}. To activate the patch, change its spec, for example by adding a comment to spec.patch: {edit}"
                ),
            )
        }
        Err(why) => {
            let message = format!(
                "{why}. Until the patch is fixed, machines keep the values that it set earlier"
            );
            (PatchReason::Unusable, message)
        }
        Ok(_) if meant == 0 => {
            let message = format!(
                "the patch affects no machine: spec.target matches no approved machine of TalosCluster {} that uses these settings (cluster.* applies only to control planes), or other patches override all its entries",
                patch.spec.cluster_ref.name
            );
            (PatchReason::Pending, message)
        }
        Ok(_) if refused > 0 && told.iter().any(is_conflict) => {
            let machine = told.iter().find(|machine| is_conflict(machine));
            let told = machine.map(|m| format!("{}: {}", m.name, m.message));
            (PatchReason::Conflict, told.unwrap_or_default())
        }
        Ok(_) if refused > 0 => (PatchReason::Refused, first(PatchState::Refused)),
        Ok(_) if rebooting > 0 && applied + rebooting == meant => {
            let message = format!(
                "reboot required on {rebooting} of {machines} (staged on {staged}). To reboot: {}",
                Command::new("kubectl ichor reboot --pending").namespace(namespace)
            );
            (PatchReason::RebootPending, message)
        }
        Ok(_) if applied < meant => {
            let open = first(PatchState::Pending);
            let message = format!("applied to {applied} of {machines}. {open}");
            (PatchReason::Pending, message)
        }
        Ok(_) => {
            let message = format!("applied to {machines}");
            (PatchReason::Applied, message)
        }
    };
    told.truncate(TOLD);
    let generation = patch.metadata.generation;
    let written = write(&ctx.client, patch, |status: &mut TalosConfigPatchStatus| {
        let before = status.clone();
        // Since when it is so.
        for machine in &mut told {
            let before = status.machines.iter().find(|m| m.name == machine.name);
            let before = before.filter(|before| before.state == machine.state);
            machine.since = before.and_then(|before| before.since.clone());
            machine.since.get_or_insert_with(|| Time(Timestamp::now()));
        }
        let so = (reason == PatchReason::Applied).into();
        let (all, now) = (&mut status.conditions, Timestamp::now());
        set_condition(all, READY, so, reason.as_str(), &message, generation, now);
        status.applied = Some(applied);
        status.staged = Some(staged);
        status.refused = Some(refused);
        status.machines = told;
        if !tells_more && without_waits(&before) == without_waits(status) {
            *status = before;
        }
    });
    let written = written.await;
    if let Err(error) = &written
        && !errors::is_conflict(error)
        && !errors::is_not_found(error)
    {
        tracing::warn!(patch = patch.metadata.name, %error, "failed to update the TalosConfigPatch status");
    }
    written.ok()
}

/// What a machine waits for changes every moment, and is in the status of all its patches.
fn without_waits(status: &TalosConfigPatchStatus) -> TalosConfigPatchStatus {
    let mut status = status.clone();
    let waits = |machine: &&mut PatchedMachine| machine.state == PatchState::Pending;
    for machine in status.machines.iter_mut().filter(waits) {
        machine.reason.clear();
        machine.message.clear();
    }
    let pending = PatchReason::Pending.as_str();
    for condition in &mut status.conditions {
        if condition.reason == pending {
            condition.message.clear();
        }
    }
    status
}

/// How far `machine` has come with what a patch says, where no other one says it better.
fn stands(
    said: &Said,
    machine: &TalosMachine,
    wanted: &Wanted,
    broken: &[&Said],
    failed: &[&TalosMachine],
) -> PatchedMachine {
    let name = machine.metadata.name.clone().unwrap_or_default();
    let status = machine.status.as_ref();
    let recorded = status.map(|s| s.configuration.as_slice());
    let recorded = recorded.unwrap_or_default();
    let own = wanted
        .iter()
        .filter(|(entry, (_, last))| said.says(entry, last));
    let is_broken = |last: &String| {
        let mut all = broken.iter();
        all.any(|other| other.patch.metadata.name.as_ref() == Some(last) && other.reaches(machine))
    };
    if let Some((_, (_, last))) = own.clone().find(|(_, (_, last))| is_broken(last)) {
        return PatchedMachine {
            name,
            state: PatchState::Pending,
            reason: ConfigurationReason::Waiting.as_str().to_owned(),
            message: format!(
                "waiting for TalosConfigPatch {last}, which is unusable and may set part of the same Talos configuration document. Fix or delete that patch"
            ),
            since: None,
        };
    }
    let is_recorded = |entry, value: &String| {
        recorded
            .iter()
            .any(|r| is_of(r, entry) && r.value == *value && !r.patch.is_empty())
    };
    let missing = own
        .clone()
        .filter(|(entry, (value, _))| !is_recorded(*entry, value));
    let missing: Vec<_> = missing
        .map(|(entry, (value, _))| (entry.clone(), Some(value.clone())))
        .collect();
    let rejects = |other: &&TalosMachine| {
        is_of_one_cluster(other, machine)
            && other.boot_failure().is_some_and(|failure| {
                missing
                    .iter()
                    .any(|change| boot::contains(&failure.changes, change))
            })
    };
    if let Some(message) = failed.iter().copied().find(rejects).and_then(reverted) {
        return PatchedMachine {
            name,
            state: PatchState::Refused,
            reason: ConfigurationReason::Reverted.as_str().to_owned(),
            message,
            since: None,
        };
    }
    let own = own.map(|(entry, (value, _))| {
        let mut recorded = recorded.iter();
        recorded.find(|r| is_of(r, entry) && r.value == *value && !r.patch.is_empty())
    });
    let own: Vec<Option<&ConfigurationEntry>> = own.collect();
    if let Some((reason, message)) = own.iter().flatten().find_map(|own| refusal(own, machine)) {
        return PatchedMachine {
            name,
            state: PatchState::Refused,
            reason: reason.as_str().to_owned(),
            message,
            since: None,
        };
    }
    let states: Vec<EntryState> = own
        .iter()
        .map(|own| own.map_or(EntryState::Sending, |own| own.state))
        .collect();
    let condition = machine.condition(CONFIG_APPLIED);
    // It may tell of another patch's entry, or of what the machine tried before.
    let others: Vec<String> = recorded
        .iter()
        .filter_map(|own| refusal(own, machine))
        .map(|(_, message)| message)
        .collect();
    let condition = condition.filter(|told| {
        !others.contains(&told.message) && told.reason != ConfigurationReason::Reverted.as_str()
    });
    let reboot_pending = ConfigurationReason::RebootPending.as_str();
    let awaits_reboot = !missing.is_empty()
        && missing
            .iter()
            .all(|change| boot::contains(machine.pending_boot_changes(), change));
    if awaits_reboot && condition.is_none() && machine.condition(CONFIG_APPLIED).is_some() {
        let message = "reboot required; the change is not staged on this machine yet".to_owned();
        return PatchedMachine {
            name,
            state: PatchState::Pending,
            reason: reboot_pending.to_owned(),
            message,
            since: None,
        };
    }
    let refused = ConfigurationReason::Refused.as_str();
    let is = |any: [EntryState; 2]| any.iter().any(|state| states.contains(state));
    let state = if is([EntryState::Sending, EntryState::Tried]) {
        if condition.is_some_and(|c| c.reason == refused) {
            PatchState::Refused
        } else {
            PatchState::Pending
        }
    } else if states.contains(&EntryState::Staged) {
        PatchState::Staged
    } else {
        PatchState::Applied
    };
    let applied = ConfigurationReason::Applied.as_str();
    let condition = condition.filter(|c| state != PatchState::Applied && c.reason != applied);
    // The reboot may be pending for another patch.
    let condition = condition
        .filter(|c| c.reason != reboot_pending || awaits_reboot || state == PatchState::Staged);
    PatchedMachine {
        name,
        state,
        reason: condition.map(|c| c.reason.clone()).unwrap_or_default(),
        message: match condition {
            Some(condition) => condition.message.clone(),
            None if state == PatchState::Pending => {
                "queued; the patch is applied unless it fails on another machine first".to_owned()
            }
            None => String::new(),
        },
        since: None,
    }
}
