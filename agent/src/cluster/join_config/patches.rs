//! Adds a machine's established patches to its first configuration.
//!
//! A first configuration has no trial, so it includes a value that could break the machine only if
//! another machine already runs it. The configuration procedure applies the rest after the join.

use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::{
    Class, Entry, Said, boot, due, is_held, is_of, merge_all, on_record, risk, wanted,
};

use super::prepare::{Error, Prepared};
use crate::runtime::context::Context;
use crate::runtime::seal;

pub(super) async fn add(
    ctx: &Context,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    machines: &[TalosMachine],
    text: String,
) -> Result<Prepared, Error> {
    let patches = ctx.patches().ok_or(Error::PatchesUnknown)?;
    // The record of a previous installation says nothing about the new one.
    let blank = TalosMachine {
        status: None,
        ..machine.clone()
    };
    let peers: Vec<_> = machines
        .iter()
        .filter(|m| m.metadata.uid != machine.metadata.uid)
        .collect();
    let mut values = due(&patches, &blank, &peers);
    let has_patches = !values.is_empty();
    let version = machine
        .status
        .as_ref()
        .and_then(|s| s.talos_version.as_deref());
    let own: Vec<Said> = patches
        .iter()
        .filter(|said| said.reaches(machine))
        .map(|said| unguarded(said, machine))
        .collect();
    let previews: Vec<_> = own
        .iter()
        .flat_map(|said| &said.entries)
        .flat_map(|entries| entries.preview(machine.spec.role, version))
        .collect();
    let mut unproven = Vec::new();
    values.retain(|entry, (value, _)| {
        let risks = previews
            .iter()
            .filter(|preview| preview.entry == *entry)
            .map(|preview| preview.risk);
        let risk = risks
            .max()
            .unwrap_or_else(|| risk(&entry.map, &entry.key, version));
        let is_same = |own: &&ConfigurationEntry| is_of(own, entry) && own.value == *value;
        let state = |peer: &TalosMachine| on_record(peer).iter().find(is_same).map(|own| own.state);
        let proves = |peer: &&TalosMachine| {
            boot::is_ready(peer)
                && state(peer) == Some(EntryState::Applied)
                && (risk.class != Class::Reboot || peer.spec.role == machine.spec.role)
        };
        // Talos cannot encrypt a volume later.
        let provisions =
            ["machine.systemDiskEncryption", "VolumeConfig"].contains(&entry.map.as_str());
        if provisions || risk.class == Class::Install || peers.iter().any(proves) {
            return true;
        }
        let is_canary = |peer: &&TalosMachine| match state(peer) {
            Some(state) => state != EntryState::Applied,
            // A worker's taints, for example, can be set only when it joins.
            None if is_held(peer, &(entry.clone(), Some(value.clone()))) => false,
            None => {
                boot::is_ready(peer)
                    && wanted(&patches, peer)
                        .get(entry)
                        .is_some_and(|(theirs, _)| theirs == value)
            }
        };
        unproven.push(entry.clone());
        risk.class == Class::Live && !risk.restarts && !peers.iter().any(is_canary)
    });
    if values.is_empty() {
        return Ok(Prepared {
            text,
            entries: Vec::new(),
            has_patches,
        });
    }
    let context = ichor_machine_config::Context {
        seal: seal::if_available(ctx).await.map(|key| key as _),
        manages_kubernetes: cluster.target_version(Component::Kubernetes).is_some(),
        talos_version: version,
        ..ichor_machine_config::Context::new(&own, &blank)
    };
    let mut plan = merge_all(&context, &[], &values, &text)?;
    for entry in plan
        .entries
        .iter_mut()
        .filter(|own| unproven.contains(&Entry::of(own)))
    {
        entry.state = EntryState::Sending;
    }
    Ok(Prepared {
        text: plan.text.unwrap_or(text),
        entries: plan.entries,
        has_patches,
    })
}

/// Guards protect the values that a cluster runs with. A new machine has none yet, and must match
/// the others: with the default CNI, a control plane would install Flannel beside their network.
fn unguarded(said: &Said, machine: &TalosMachine) -> Said {
    let mut patch = said.patch.clone();
    let previews = said
        .entries
        .iter()
        .flat_map(|entries| entries.preview(machine.spec.role, None));
    patch
        .spec
        .allow
        .extend(previews.flat_map(|preview| preview.guards));
    Said {
        patch,
        entries: said.entries.clone(),
    }
}
