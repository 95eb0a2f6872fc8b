//! Creates and evaluates `status.intent`, the record of a Talos call whose outcome is not yet known.
//!
//! A restart of the sender's container is not detected if its pod has an injected sidecar.

use std::time::Duration;

use ichor_api::conditions::IntentStep;
use ichor_api::machine::Intent;
use ichor_api::{TalosMachine, names};
use ichor_k8s::conditions::has_terminated;
use ichor_k8s::reader::ReadError;
use ichor_lock::{DisruptiveLock, Operation};
use k8s_openapi::api::core::v1::Pod;

use crate::probe::control_plane::running_since;
use crate::probe::facts::IntentFacts;
use crate::runtime::context::Context;
use crate::runtime::time::deadline;
use ichor_api::machine::Sender;
use jiff::{SignedDuration, Timestamp};

/// Identifies an intent.
pub fn intent_key(intent: &Intent) -> String {
    format!(
        "{}/{}/{}/{}/{}",
        intent.step,
        intent.operation,
        intent.lease_uid.as_deref().unwrap_or_default(),
        intent.lease_transitions,
        intent.deadline.0
    )
}

pub(super) async fn new_intent(
    ctx: &Context,
    lock: &DisruptiveLock,
    operation: &Operation,
    step: IntentStep,
    within: Duration,
) -> Intent {
    let (lease_uid, lease_transitions) = lock.fencing();
    Intent {
        step: step.to_string(),
        operation: operation.to_string(),
        instance: ctx.instance.pod_uid.clone(),
        deadline: deadline(within),
        // Round up, so that the settling time derived from this never ends early.
        deadline_seconds: i64::try_from(within.as_millis().div_ceil(1000)).unwrap_or(i64::MAX),
        node_id: None,
        boot_id: None,
        hardware_uuid: None,
        member_id: None,
        lease_uid: Some(lease_uid.to_owned()),
        lease_transitions,
        wipe: Vec::new(),
        reboot: false,
        services_stopped: false,
        sender: if outlasts_sender(step) {
            Some(sender(ctx).await)
        } else {
            None
        },
    }
}

/// What this process knows about a machine's intent. Intents are named by [`intent_key`].
#[derive(Default)]
pub struct IntentLog {
    /// The current intent, and when it was first seen.
    seen: Option<(String, Duration)>,
    /// An intent that this process wrote without sending its call.
    pub never_sent: Option<String>,
    /// An intent whose call Talos accepted.
    pub accepted: Option<String>,
    /// How many consecutive permits expired before their call was sent.
    pub(super) stale_permits: u32,
    /// The last final check found a disrupted machine that the earlier passes had missed.
    pub(super) cache_lags: bool,
    /// A handover that did not move the virtual IP is not repeated before this time.
    pub(super) no_handover_before: Duration,
    /// How many handovers in a row were not sent.
    pub(super) unsent_handovers: u8,
}

impl IntentLog {
    /// Evaluates the machine's intent, if it has one.
    pub async fn observe(
        &mut self,
        ctx: &Context,
        machine: &TalosMachine,
        now: Duration,
    ) -> Result<Option<IntentFacts>, ReadError> {
        let Some(intent) = machine.intent() else {
            self.seen = None;
            return Ok(None);
        };
        let this = intent_key(intent);
        // A handover restarts the wait, because the sender may have sent the call just before.
        let owned = format!("{this}@{}", intent.instance);
        let seen = match &self.seen {
            Some((seen, at)) if *seen == owned => *at,
            _ => {
                self.seen = Some((owned, now));
                now
            }
        };
        let wait = Duration::from_secs(u64::try_from(intent.deadline_seconds).unwrap_or_default())
            + ctx.settings.settle_after;
        let settle_due = now.saturating_sub(seen) >= wait;
        let is = |what: &Option<String>| what.as_deref() == Some(this.as_str());
        let sender_may_live = settle_due
            && outlasts_sender(intent.call())
            && intent.instance != ctx.instance.pod_uid
            && sender_lives(ctx, intent).await?;
        Ok(Some(IntentFacts {
            call: intent.call(),
            member_id: intent.member_id.as_deref().and_then(names::parse_etcd_id),
            node_id: intent.node_id.clone(),
            boot_id: intent.boot_id.clone(),
            never_sent: is(&self.never_sent),
            accepted: is(&self.accepted),
            locked: false,
            seen_stopping: intent.services_stopped,
            reboots: intent.reboot,
            settle_due,
            sender_may_live,
        }))
    }
}

/// Whether a late call would be harmful enough to wait until its sender is known to be gone. Any
/// other call counts as lost after its deadline and the settle time.
fn outlasts_sender(step: IntentStep) -> bool {
    step.is_removal()
        || matches!(
            step,
            IntentStep::ReplaceMember | IntentStep::Install | IntentStep::Unknown
        )
}

/// This agent's pod and container.
async fn sender(ctx: &Context) -> Sender {
    let (namespace, name) = (&ctx.instance.pod_namespace, &ctx.instance.pod_name);
    if ctx.container_id.get().is_none()
        && let Ok(Some(pod)) = ctx.reader.get::<Pod>(namespace, name).await
        && let Some((id, started_at)) = running_container(&pod)
        // After a restart, the pod's status describes the previous container for a while.
        && ctx.started_at.duration_since(started_at) < SignedDuration::from_secs(5)
    {
        let _ = ctx.container_id.set(id.to_owned());
    }
    Sender {
        namespace: namespace.clone(),
        pod: name.clone(),
        container_id: ctx.container_id.get().cloned(),
    }
}

/// The ID and start of the agent's container. A pod with injected containers has no answer.
fn running_container(pod: &Pod) -> Option<(&str, Timestamp)> {
    let [container] = &pod.status.as_ref()?.container_statuses.as_ref()?[..] else {
        return None;
    };
    Some((
        container.container_id.as_deref()?,
        running_since(container)?,
    ))
}

/// Whether the container that recorded `intent` may still be running.
async fn sender_lives(ctx: &Context, intent: &Intent) -> Result<bool, ReadError> {
    let pods = ctx
        .reader
        .list::<Pod>(&ctx.instance.pod_namespace, None)
        .await?;
    let recorded = intent
        .sender
        .as_ref()
        .and_then(|s| s.container_id.as_deref());
    Ok(pods.iter().any(|pod| {
        let has_restarted = recorded
            .zip(running_container(pod))
            .is_some_and(|(old, (new, _))| old != new);
        pod.metadata.uid.as_ref() == Some(&intent.instance)
            && !has_terminated(pod)
            && !has_restarted
    }))
}

impl IntentFacts {
    /// Accounts for the target's current boot. A configuration call ends with the boot that it was
    /// prepared for, because its connection is never reopened.
    pub fn note_boot(&mut self, current: Option<&str>) {
        self.settle_due |= self
            .boot_id
            .as_deref()
            .zip(current)
            .is_some_and(|(old, new)| old != new);
    }
}
