//! Tells the next leader that this process will not send the calls of a term that has ended.
//!
//! Some intents stay open for as long as their sender runs. A pod that loses leadership keeps
//! running, so the next leader would wait for it forever.

use std::collections::VecDeque;
use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_lock::HANDED_OVER;
use kube::{Api, Client};

use super::intent::intent_key;
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::status::write;

/// The API server's default timeout, within which a write whose response was lost can take effect.
const WRITE_TIMEOUT: Duration = Duration::from_mins(1);

/// Hands the term's intents over in the background. No call may be in flight, or start afterward.
pub fn hand_over_intents(ctx: &Context) {
    let (client, intents, interval) = (
        ctx.client.clone(),
        ctx.own_intents.take(),
        ctx.settings.election_renew,
    );
    tokio::spawn(async move {
        retry(&client, &intents, interval).await;
        tokio::time::sleep(WRITE_TIMEOUT).await;
        retry(&client, &intents, interval).await;
    });
}

/// Has no deadline, because a term often ends with an outage of the API server.
async fn retry(client: &Client, intents: &[(Key, String)], interval: Duration) {
    let mut queue: VecDeque<_> = intents.iter().collect();
    while let Some(next @ (machine, intent)) = queue.pop_front() {
        if let Err(error) = hand_over(client, machine, intent).await {
            tracing::warn!(machine = machine.name, %error, "failed to hand over a Talos request to the next leader; retrying");
            queue.push_back(next);
            tokio::time::sleep(interval).await;
        }
    }
}

/// The intent stays, so the next leader still waits for the call's deadline and observes the machine.
async fn hand_over(client: &Client, machine: &Key, own: &str) -> Result<(), kube::Error> {
    let api: Api<TalosMachine> = Api::namespaced(client.clone(), &machine.namespace);
    let Some(machine) = api.get_opt(&machine.name).await? else {
        return Ok(());
    };
    let written = write(client, &machine, |status| {
        if let Some(intent) = &mut status.intent
            && intent_key(intent) == own
        {
            HANDED_OVER.clone_into(&mut intent.instance);
            intent.sender = None;
        }
    });
    written.await.map(drop)
}
