//! Describes a reboot in the machine's `status.recovery`.

use ichor_api::recovery::Recovery;
use ichor_api::upgrade::{Component, UpgradeRequest};
use ichor_k8s::DirectReader;
use ichor_machine_config::network::registries::{RegistryChange, can_set_proxy, has_proxy};
use ichor_machine_config::{on_record, title};
use ichor_rollout::registries::expect;
use ichor_rollout::standing::Step;
use ichor_rollout::stored::awaiting_boot;
use ichor_text::abridged;

use super::observe::Observed;
use crate::error::PassError;
use crate::probe::recovery::{baseline, passed_checks, step_entry};
use crate::probe::registries::responding;
use crate::runtime::context::Context;
use crate::status::events;

/// The record to store with the reboot's intent.
pub(super) async fn read(
    ctx: &Context,
    observed: &Observed,
) -> Result<Option<Box<Recovery>>, PassError> {
    let (Some(machine), Some(cluster)) = (&observed.machine, &observed.cluster) else {
        return Ok(None);
    };
    let (operation, mut step) = (&observed.operation, Step::default());
    let staged = on_record(machine).iter().filter(|e| e.boot_id.is_some());
    step.entries = staged.clone().map(step_entry).collect();
    let proxies = staged.filter(|entry| can_set_proxy(&entry.map));
    let mut for_pulls: Vec<_> = proxies.map(|entry| title(&entry.map, &entry.key)).collect();
    for applied in awaiting_boot(machine) {
        step.entries.entry(applied.clone()).or_default();
        for_pulls.push(applied);
    }
    let is_ready = observed.snapshot.node_ready == Some(true);
    // Only a rollout evaluates the health checks, and not for a repair.
    if operation.is_rollout() && is_ready {
        step.checks = passed_checks(ctx, cluster, &operation.metadata);
    }
    if machine.pending_installation().is_some() {
        let planned = operation.planned_for().map(|(_, id)| id.to_owned());
        let id = planned.unwrap_or_else(|| cluster.target_id(Component::Talos));
        let to = operation.upgrade_request().and_then(UpgradeRequest::to);
        step.talos_target = Some(cluster.release_id(&id, to));
    }
    let node = observed.kubernetes.as_ref().zip(observed.node.as_ref());
    let mut record = baseline(ctx, machine, node.filter(|_| is_ready), step).await?;
    if let (Some(record), Some((client, _)), Some(talos)) = (&mut record, node, &observed.talos)
        && !for_pulls.is_empty()
    {
        let configurations = talos.configurations().await.ok();
        let lacks_proxy = configurations.as_ref().is_some_and(|(running, next)| {
            !has_proxy(running) && !next.as_deref().is_some_and(has_proxy)
        });
        if !lacks_proxy || machine.awaiting_boot().is_some() {
            let (running, _) = configurations.unwrap_or_default();
            let (reader, settings) = (DirectReader::new(client.clone()), abridged(&for_pulls, 3));
            for repository in responding(&reader, talos, &RegistryChange::of_all(&running)).await? {
                expect(record, repository, &settings);
            }
            if record.registries.is_empty() {
                let note = format!(
                    "the change to {settings} was not checked, because every test pull already failed before the reboot"
                );
                events::configuration_warning(ctx, machine, "RegistryNotChecked", &note).await;
            }
        }
    }
    Ok(record)
}
