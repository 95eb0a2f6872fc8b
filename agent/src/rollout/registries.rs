//! Follows the registries of a machine after a change of their settings.

use futures::future::join_all;
use ichor_api::TalosMachine;
use ichor_api::conditions::READY;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_machine_config::on_record;
use ichor_rollout::registries::{self, Response};
use kube::ResourceExt as _;

use crate::probe::registries::{BRIEF, PATIENT, probe};
use crate::runtime::context::Context;
use crate::runtime::time::stamp;
use crate::safeguards::mode::{self, Work};
use crate::status::{events, write};

/// Updates `status.recovery.registries`.
pub async fn follow(ctx: &Context, machine: TalosMachine) -> kube::Result<TalosMachine> {
    let Some(responses) = responses(ctx, &machine).await else {
        return Ok(machine);
    };
    let written = write(&ctx.client, &machine, |status| {
        if let Some(record) = &mut status.recovery {
            for (repository, response) in &responses {
                registries::observe(record, repository, *response, &stamp());
            }
        }
    })
    .await?;
    let unclear = responses
        .iter()
        .find(|(_, response)| *response == Response::Inconclusive);
    if let Some((repository, _)) = unclear.filter(|_| written.damage().is_none()) {
        let note = format!(
            "the new settings for {} were not checked, because a test pull ended with a rate limit or an unknown error",
            registries::registry_of(repository)
        );
        events::configuration_warning(ctx, &written, "RegistryNotChecked", &note).await;
    }
    Ok(written)
}

async fn responses(ctx: &Context, machine: &TalosMachine) -> Option<Vec<(String, Response)>> {
    let due = registries::due(
        machine.recovery()?,
        ctx.settings.configuration_watch / 4,
        &stamp(),
    );
    // A slow pull would interrupt the health checks of a trial.
    let is_on_trial = on_record(machine)
        .iter()
        .any(|entry| entry.state == EntryState::Tried);
    // The pulls that a reboot expects must come after the boot.
    let boot = machine.installer_facts().map(|facts| &facts.boot_id);
    let is_going_down = boot.is_some() && boot == machine.recovery()?.boot_id.as_ref();
    if due.is_empty()
        || is_going_down
        || is_on_trial
        || machine.intent().is_some()
        || !machine.is(READY)
    {
        return None;
    }
    let (namespace, name) = (machine.namespace()?, &machine.spec.cluster_ref.name);
    let _admitted = mode::admit(ctx, &namespace, name, Work::on(machine))
        .await
        .ok()?;
    let cluster = ctx.watched_cluster(&namespace, name)?;
    let config = ctx.credentials.talos(&cluster).await.ok()?;
    let talos = &ctx.connect(&config, &machine.spec.address).ok()?;
    let is_new = on_record(machine).iter().any(ConfigurationEntry::is_open);
    let timeout = if is_new || machine.damage().is_none() {
        PATIENT
    } else {
        BRIEF
    };
    let each = due.into_iter().map(async |repository| {
        let response = probe(talos, &repository, timeout).await?;
        Some((repository, response))
    });
    join_all(each).await.into_iter().collect()
}
