//! Creates and evaluates `status.intent`, the record of a Talos call whose outcome is not yet known.

use std::time::Duration;

use ichor_api::machine::Intent;
use ichor_api::{TalosMachine, names};
use ichor_lock::{DisruptiveLock, Operation};
use ichor_rules::reader::ReadError;
use k8s_openapi::api::core::v1::Pod;

use super::deadline;
use super::memory::Memory;
use super::own_pods::has_terminated;
use crate::cluster::facts::{Answer, IntentCall, IntentFacts};
use crate::runtime::context::Context;

/// What tells one intent from another.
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

/// What is written on a machine before a call leaves: nothing else tells of one whose answer is lost.
pub(crate) fn new_intent(
    ctx: &Context,
    lock: &DisruptiveLock,
    operation: &Operation,
    step: &str,
    within: Duration,
    answer: Option<&Answer>,
) -> Intent {
    let (lease_uid, lease_transitions) = lock.fencing();
    Intent {
        step: step.to_owned(),
        operation: operation.to_string(),
        instance: ctx.instance.pod_uid.clone(),
        deadline: deadline(within),
        // Rounded up: a settling time counted from it must not come early.
        deadline_seconds: i64::try_from(within.as_millis().div_ceil(1000)).unwrap_or(i64::MAX),
        node_id: answer.map(|a| a.node_id.clone()),
        boot_id: answer.map(|a| a.boot_id.clone()),
        hardware_uuid: None,
        member_id: None,
        lease_uid: Some(lease_uid.to_owned()),
        lease_transitions,
        wipe: Vec::new(),
        reboot: false,
        services_stopped: false,
    }
}

pub(crate) async fn intent_facts(
    ctx: &Context,
    machine: &TalosMachine,
    memory: &mut Memory,
    now: Duration,
) -> Result<Option<IntentFacts>, ReadError> {
    let Some(intent) = machine.status.as_ref().and_then(|s| s.intent.as_ref()) else {
        memory.intent_seen = None;
        return Ok(None);
    };
    let this = intent_key(intent);
    let seen = match &memory.intent_seen {
        Some((seen, at)) if *seen == this => *at,
        _ => {
            memory.intent_seen = Some((this.clone(), now));
            now
        }
    };
    let wait = Duration::from_secs(u64::try_from(intent.deadline_seconds).unwrap_or_default())
        + ctx.settings.settle_after;
    let settle_due = now.saturating_sub(seen) >= wait;
    let is = |what: &Option<String>| what.as_deref() == Some(this.as_str());
    let call = match intent.step.as_str() {
        "LeaveEtcd" => IntentCall::Leave,
        "RemoveMember" => IntentCall::Remove,
        "Reset" => IntentCall::Reset,
        _ => IntentCall::Other,
    };
    let sender_may_live = settle_due
        && intent.instance != ctx.instance.pod_uid
        && sender_lives(ctx, &intent.instance).await?;
    Ok(Some(IntentFacts {
        call,
        member_id: intent.member_id.as_deref().and_then(names::parse_etcd_id),
        node_id: intent.node_id.clone(),
        boot_id: intent.boot_id.clone(),
        never_sent: is(&memory.never_sent),
        accepted: is(&memory.accepted),
        locked: is(&memory.locked_out),
        seen_stopping: intent.services_stopped || is(&memory.seen_stopping),
        reboots: intent.reboot,
        settle_due,
        sender_may_live,
    }))
}

/// Whether the pod that sent a call may still be running.
async fn sender_lives(ctx: &Context, pod_uid: &str) -> Result<bool, ReadError> {
    let pods = ctx
        .reader
        .list::<Pod>(&ctx.instance.pod_namespace, None)
        .await?;
    Ok(pods
        .iter()
        .any(|p| p.metadata.uid.as_deref() == Some(pod_uid) && !has_terminated(p)))
}
