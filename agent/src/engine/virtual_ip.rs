//! Moves a virtual IP off a control plane before its API server restarts. Talos would keep the
//! address on the stopped server.
//!
//! A short configuration trial withdraws the machine from the election, and Talos reverts the trial
//! itself. The trial is never resent, because Talos would take the first as its rollback target.
//!
//! The agent records the address's link in `status.handover`, and the three-second trial assigns the address to the
//! nonexistent link `ichor-handover`. If another client's request cancels Talos' revert, the agent restores the link
//! after 30 seconds.

mod request;

use std::net::IpAddr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ichor_api::TalosMachine;
use ichor_api::api_server::Handover;
use ichor_api::conditions::{BlockedReason, IntentStep};
use ichor_machine_config::virtual_ip::{Withdrawn, is_withdrawn, restore, withdraw};
use ichor_rules::peers::is_peer;
use kube::ResourceExt as _;
use sha2::{Digest as _, Sha256};

use self::request::{Apply, Live};
use super::Outcome;
use super::send::{TALOS_REFUSED, Unsent, send};
use super::steps::Run;
use crate::error::PassError;
use crate::probe::{machines, peers};
use crate::runtime::context::Context;
use crate::runtime::failpoint;
use crate::runtime::requests::reread;
use crate::runtime::time::{elapsed, stamp};
use crate::runtime::waiters::Priority;
use crate::status::overwrite::{self, Overwritten};
use crate::status::{events, write};

/// How often a handover that was not sent is tried again.
const RETRIES: u8 = 2;

/// What the calling procedure does instead of its own step.
pub enum Next {
    Return(Outcome),
    /// Report this cause, and wait with the lock held.
    Wait(String),
}

const AGAIN: Next = Next::Return(Outcome::Again);

/// Continues the machine's handover, or begins one if the next call `restarts` the API server.
/// Returns `None` if the caller may execute its own step.
pub async fn advance<S: Send + Sync>(
    ctx: &Context,
    run: &mut Run<S>,
    machine: &TalosMachine,
    restarts: bool,
) -> Result<Option<Next>, PassError> {
    if let Some(record) = machine.handover() {
        // The sender of an unsettled call finishes the handover.
        let is_own = machine
            .intent()
            .is_none_or(|i| i.operation == run.operation.to_string());
        return Ok(Some(if is_own {
            Box::pin(finish(ctx, run, machine, record)).await?
        } else {
            Next::Return(Outcome::After(ctx.settings.wipe_poll))
        }));
    }
    if !restarts || ctx.clock.now() < run.intents.no_handover_before {
        return Ok(None);
    }
    let sent = match Box::pin(prepare(ctx, machine)).await {
        Ok(None) => return Ok(None),
        Ok(Some(request)) => send(ctx, run, &request, machine).await?,
        Err(obstacle) => Err(Unsent::Changed(obstacle.to_owned())),
    };
    match sent {
        Err(Unsent::Changed(_)) if run.intents.unsent_handovers < RETRIES => {
            run.intents.unsent_handovers += 1;
            return Ok(Some(Next::Return(Outcome::After(ctx.settings.wipe_poll))));
        }
        Err(Unsent::Changed(cause) | Unsent::Refused(_, cause)) => {
            let note = format!(
                "the API server restarts while this machine has the virtual IP, because the handover could not start: {cause}"
            );
            events::configuration_warning(ctx, machine, "HandoverFailed", &note).await;
        }
        Ok(_) => {}
    }
    run.intents.unsent_handovers = 0;
    skip(ctx, run);
    Ok(Some(AGAIN))
}

/// Lets the restart go ahead without another attempt, if the address stays on the machine.
fn skip<S>(ctx: &Context, run: &mut Run<S>) {
    run.intents.no_handover_before = ctx.clock.now() + ctx.settings.return_wait;
}

/// The address and the configuration to try on a machine that holds `addresses`, if that is supported.
pub fn trial(configuration: &str, addresses: &[IpAddr]) -> Option<(IpAddr, Withdrawn)> {
    match addresses {
        [address] => Some((*address, withdraw(configuration, *address)?)),
        _ => None,
    }
}

/// The request, or `None` if no handover applies to the machine. The error says why the holder of
/// a supported virtual IP cannot hand it over now.
async fn prepare<S>(
    ctx: &Context,
    machine: &TalosMachine,
) -> Result<Option<Apply<S>>, &'static str> {
    let (namespace, name) = (machine.namespace().unwrap_or_default(), machine.name_any());
    let cluster = ctx.watched_cluster(&namespace, &machine.spec.cluster_ref.name);
    let Some(cluster) = cluster.filter(|c| c.moves_virtual_ip()) else {
        return Ok(None);
    };
    let watched = ctx.watched_of(&namespace, &cluster.name_any());
    if !watched.iter().any(|m| is_peer(m, &name)) {
        return Ok(None);
    }
    let was_movable = machine
        .api_server()
        .is_some_and(|s| s.can_move_virtual_ip == Some(true));
    let live = match Live::read(ctx, machine).await {
        Some(live) => live,
        None if was_movable => return Err("a read from the machine failed"),
        None => return Ok(None),
    };
    let Some((address, withdrawn)) = trial(&live.active, &live.addresses) else {
        return Ok(None);
    };
    let (Ok(all), Ok(client), Ok(config)) = (
        machines::related(ctx, &namespace, &cluster.name_any(), &name).await,
        ctx.credentials.kubernetes(&cluster).await,
        ctx.credentials.talos(&cluster).await,
    ) else {
        return Err("the state of the other control planes could not be read");
    };
    if !live.is_settled() {
        return Err("the machine has a staged configuration or a running trial");
    }
    // Any of the other control planes can win the election.
    let mut peers = peers::read(ctx, &client, &config, &all, &name).await;
    peers.needs_only_api_servers = true;
    if peers.blocking().next().is_some() {
        return Err("the API server of another control plane is not ready");
    }
    let record = Handover {
        address: address.to_string(),
        link: withdrawn.link,
        digest: digest(&live.active),
        started_at: stamp(),
    };
    Ok(Some(Apply::new(live, withdrawn.text, Some(record))))
}

/// Runs the next step of a handover that has begun.
async fn finish<S: Send + Sync>(
    ctx: &Context,
    run: &mut Run<S>,
    machine: &TalosMachine,
    record: &Handover,
) -> Result<Next, PassError> {
    let mut intent = run.intents.observe(ctx, machine, ctx.clock.now()).await?;
    let live = Live::read(ctx, machine).await;
    if let Some((intent, live)) = intent.as_mut().zip(live.as_ref()) {
        intent.note_boot(Some(&live.boot_id));
    }
    let in_flight = intent
        .filter(|i| !i.accepted && !i.never_sent && !i.settle_due)
        .map(|i| i.call);
    let wait = |cause: &str| {
        Ok(Next::Wait(format!(
            "moving the virtual IP {} to another control plane: {cause}",
            record.address
        )))
    };
    let lost =
        "the request got no response; waiting a few minutes until it can no longer take effect";
    let age = elapsed(&record.started_at);
    let Some(live) = live else {
        // The machine's repair must not wait for it, and a boot ends the trial.
        if in_flight.is_some() || age < ctx.settings.settle_after {
            return wait("the machine is unreachable");
        }
        return abandon(ctx, run, machine, record, "the machine is unreachable").await;
    };
    let has_moved = live
        .addresses
        .iter()
        .all(|held| held.to_string() != record.address);
    let text = if is_withdrawn(&live.active) {
        // Any other apply cancels Talos' timer. On Talos 1.13, even a dry run does.
        if age < ctx.settings.reset_deadline {
            return wait("waiting for Talos to end the configuration trial");
        }
        let original = live
            .persistent
            .clone()
            .filter(|text| digest(text) == record.digest);
        original.or_else(|| restore(&live.active, &record.link))
    } else if in_flight == Some(IntentStep::MoveVirtualIP) {
        return wait(lost);
    } else if live.persistent.is_none()
        && !live.is_settled()
        && digest(&live.active) == record.digest
    {
        // Until the first write after a boot, a trial that has ended looks like one that is running.
        Some(live.active.clone())
    } else {
        if !has_moved && run.intents.no_handover_before > ctx.clock.now() {
            let note = format!(
                "the API server restarts while this machine has {}, because no other control plane took the address. Check that the other control planes have the same virtual IP",
                record.address
            );
            events::configuration_warning(ctx, machine, "HandoverFailed", &note).await;
        }
        if has_moved {
            // If no other machine is a candidate, the address returns in a moment.
            run.intents.no_handover_before = ctx.clock.now() + ctx.settings.retry;
        }
        return end(ctx, run, machine).await;
    };
    let Some(text) = text.filter(|_| !live.has_staged_change(&record.digest)) else {
        let cause = "another client has changed the configuration";
        return abandon(ctx, run, machine, record, cause).await;
    };
    if in_flight == Some(IntentStep::RestoreVirtualIP) {
        return wait(lost);
    }
    if !run.lock.is_held()
        && let Err(refused) = run.acquire(ctx, Priority::InFlight, true).await
    {
        return wait(&refused.message);
    }
    match send(ctx, run, &Apply::new(live, text.clone(), None), machine).await? {
        Ok((now, Some(Some(theirs)))) => {
            let stored =
                overwrite::to_store(ctx, Some(&Overwritten::new(&now, &text, theirs))).await?;
            write(&ctx.client, &now, |status| {
                status.overwritten_configuration = stored;
            })
            .await?;
            Ok(AGAIN)
        }
        Ok(_) => Ok(AGAIN),
        Err(Unsent::Refused(TALOS_REFUSED | BlockedReason::OutcomeUnknown, why)) => {
            let now = reread(&ctx.reader, machine).await?.ok_or(PassError::Gone)?;
            abandon(ctx, run, &now, record, &why).await
        }
        Err(Unsent::Refused(_, why) | Unsent::Changed(why)) => wait(&why),
    }
}

async fn abandon<S: Send + Sync>(
    ctx: &Context,
    run: &mut Run<S>,
    machine: &TalosMachine,
    record: &Handover,
    cause: &str,
) -> Result<Next, PassError> {
    let note = format!(
        "the virtual IP {} may not be configured on its link {}, because {cause}. To check and correct the setting: talosctl edit machineconfig",
        record.address, record.link
    );
    events::configuration_warning(ctx, machine, "HandoverFailed", &note).await;
    skip(ctx, run);
    end(ctx, run, machine).await
}

async fn end<S: Send + Sync>(
    ctx: &Context,
    run: &mut Run<S>,
    machine: &TalosMachine,
) -> Result<Next, PassError> {
    run.settle(ctx, machine, |status| status.handover = None)
        .await?;
    failpoint::hit("handover-after-end");
    Ok(AGAIN)
}

fn digest(configuration: &str) -> String {
    BASE64_STANDARD.encode(Sha256::digest(configuration))
}
