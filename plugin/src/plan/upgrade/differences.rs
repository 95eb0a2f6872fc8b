//! Compares the system that each machine runs with the schematic of its installer entry.

use std::collections::BTreeMap;

use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::extension_services::required_by;
use ichor_machine_config::on_record;
use ichor_rules::membership::may_be_member;
use ichor_text::abridged;
use ichor_upgrade::extensions::{contains, has_booted, reported, short};
use ichor_upgrade::{FactoryRepository, Plan, overlay};

use crate::client::factory::{Factories, Schematic};
use crate::client::resources::name_of;

/// Returns a warning for each difference that can break a machine, and blocks a changed overlay.
pub async fn check(
    plan: &mut Plan,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    factories: Factories<'_>,
) -> Vec<String> {
    let mut schematics = BTreeMap::new();
    let mut warnings = BTreeMap::<String, Vec<&str>>::new();
    for machine in machines.iter().filter(|m| may_be_member(m)) {
        let Some(entry) = cluster
            .installer_entry(machine)
            .filter(|entry| !has_booted(machine, entry))
        else {
            continue;
        };
        let running = reported(machine).unwrap_or_default();
        let old_overlay = machine
            .installer_facts()
            .and_then(|facts| facts.overlay.as_deref());
        let can_lose = !running.is_empty() || old_overlay.is_some();
        if can_lose && !schematics.contains_key(&entry.repository) {
            schematics.insert(&entry.repository, read(&entry.repository, factories).await);
        }
        let schematic = schematics.get(&entry.repository).and_then(Option::as_ref);
        let new = schematic.map_or_else(|| entry.extensions.clone(), Schematic::extensions);
        let name = name_of(&machine.metadata);
        let mut warn = |text| warnings.entry(text).or_default().push(name);

        let mut dropped = running.clone();
        dropped.retain(|name| !contains(&new, name));
        if !dropped.is_empty() {
            let verb = if schematic.is_some() {
                "removes"
            } else {
                "may remove"
            };
            warn(format!("the new installer {verb} {}", dropped.join(", ")));
        }
        if let (Some(old), Some(schematic)) = (old_overlay, schematic) {
            let new = schematic.overlay().unwrap_or(overlay::NONE);
            if let Err(blocker) = overlay::check(cluster, machine, Some(new)) {
                let unchecked = overlay::check(cluster, machine, None).err();
                if unchecked.is_none() {
                    warn("the agent trusts the entry, and does not wait for the correction of its overlay. To stop the upgrade, set spec.rollout.paused".to_owned());
                }
                plan.blockers
                    .retain(|known| Some(known) != unchecked.as_ref());
                plan.blockers.push(blocker);
                plan.talos_is_independent = false;
            } else if old != new {
                warn(format!(
                    "the new installer changes the overlay from {old} to {new}"
                ));
            }
        }
        let added = new.iter().filter(|name| !contains(&running, name));
        for service in added.filter_map(|name| required_by(short(name))) {
            if !on_record(machine)
                .iter()
                .any(|own| own.map == "ExtensionServiceConfig" && own.key == service)
            {
                warn(format!(
                    "no patch has set an ExtensionServiceConfig named {service} yet, and the boot will not finish without one. Add its patch first, or in the same commit"
                ));
            }
        }
    }
    warnings
        .iter()
        .map(|(text, names)| format!("Warning: on {}, {text}.", abridged(names, 3)))
        .collect()
}

async fn read(repository: &str, factories: Factories<'_>) -> Option<Schematic> {
    let repository = FactoryRepository::parse(repository)?;
    let factory = factories.of(repository.factory).ok()?;
    factory.schematic(repository.schematic).await.ok()
}
