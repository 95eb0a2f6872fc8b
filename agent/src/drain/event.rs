//! Records one Warning Event each time a drain becomes blocked.

use std::fmt::Write as _;

use ichor_api::TalosMachine;
use ichor_api::common::NOTE;
use ichor_api::machine::DrainStatus;
use ichor_api::names::FIELD_MANAGER;
use ichor_k8s::event::{NewEvent, Writer};
use ichor_text::{count, printable};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::jiff::Timestamp;
use kube::{Client, Resource as _, ResourceExt as _};
use sha2::{Digest as _, Sha256};

use super::calls::bounded;
use super::{DrainError, DrainLimits};

const REASON: &str = "DrainBlocked";

/// The Event note for a blocked drain, at most 1,024 bytes. It lists as many remaining pods as fit
/// and counts the rest.
pub fn blocked_note(node: &str, status: &DrainStatus) -> String {
    let mut note = format!(
        "the drain of Node {node} is blocked with {} of {} remaining",
        status.remaining,
        count(status.total, "pod")
    );
    let remaining = usize::try_from(status.remaining).unwrap_or(0);
    let mut shown = 0;
    for pod in &status.pods {
        let cause = pod.budget.as_ref().map_or_else(
            || pod.reason.to_string(),
            |b| {
                format!(
                    "blocked by PodDisruptionBudget {} ({} allowed; {} healthy, {} required)",
                    printable(&b.name),
                    count(b.allowed, "disruption"),
                    b.current,
                    b.desired
                )
            },
        );
        let item = format!(
            "{} {}/{}: {cause}",
            if shown == 0 { ":" } else { ";" },
            pod.namespace,
            pod.name
        );
        // Always leave room for the count of omitted pods.
        if note.len() + item.len() + "; +2147483647 more".len() > NOTE {
            break;
        }
        note.push_str(&item);
        shown += 1;
    }
    if remaining > shown {
        let _ = write!(note, "; +{} more", remaining - shown);
    }
    note
}

/// Records a `DrainBlocked` Event on `machine`, once per `episode`.
///
/// `episode` must stay the same while the drain is blocked, even across restarts; a condition's
/// transition time works. `instance` is the agent's pod name.
pub async fn announce_blocked(
    client: &Client,
    machine: &TalosMachine,
    episode: &str,
    note: &str,
    instance: &str,
    now: Timestamp,
    limits: &DrainLimits,
) -> Result<(), DrainError> {
    let writer = Writer {
        client,
        component: "agent",
        instance,
        field_manager: Some(FIELD_MANAGER),
    };
    let event = NewEvent {
        name: event_name(machine, episode),
        type_: "Warning",
        action: "Drain",
        reason: REASON,
        note,
    };
    let regarding = ObjectReference {
        resource_version: machine.resource_version(),
        ..machine.object_ref(&())
    };
    let what = || format!("record the Event {REASON} on {}", machine.name_any());
    let create = writer.create(&event, &regarding, None, now);
    bounded(what, limits.read, create).await.map(drop)
}

fn event_name(machine: &TalosMachine, episode: &str) -> String {
    let name = machine.name_any();
    let uid = machine.uid();
    let digest = Sha256::new()
        .chain_update(uid.as_deref().unwrap_or(&name))
        .chain_update([0])
        .chain_update(REASON)
        .chain_update([0])
        .chain_update(episode)
        .finalize();
    let prefix = name[..name.floor_char_boundary(230)].trim_end_matches(['.', '-']);
    format!("{prefix}.{digest:.16x}")
}
