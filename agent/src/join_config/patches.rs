//! Adds a machine's established patches to its first configuration.
//!
//! A first configuration has no trial, so it includes a value that could break the machine only if
//! another machine already runs it, or if it is the machine's own network, without which it may be
//! unable to join. The configuration procedure applies the rest after the join.
//!
//! The first configuration includes:
//!
//! - Values that a healthy machine runs, even guarded ones. A value that needs a reboot must run on a machine of the
//!   same role. If no machine runs an edit yet, the new machine gets the value that its role still runs.
//! - Installation, disk layout and encryption, and the machine's own network settings except the firewall.
//! - Values that apply live and restart nothing, unless a running machine is due to receive them first.
//! - The values of a patch with `adopt`, if no machine of the role is healthy.
//!
//! Firewall documents are included together or not at all, and so are link and DHCP documents. If one value of such a
//! group is untested, the group follows after the join, unless the whole role has it: then the join waits. Deleting a
//! patch later restores the Secret's value, unless the patch adopted that value on other machines.

use ichor_api::config_record::HeldReason;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::network::identity;
use ichor_machine_config::{
    Class, Entry, ParsedPatch, Wanted, boot, due, forms, guarded_paths, inherit, is_held, is_of,
    is_unproven, merge_all, on_record, risk, wanted,
};
use ichor_talos::config::TalosConfig;
use ichor_upgrade::Version;
use kube::ResourceExt as _;

use super::prepare::{Error, PEER_ATTEMPTS, Prepared, running_configuration};
use crate::probe::patches::are_current;
use crate::runtime::context::Context;
use crate::runtime::seal;

const FIREWALL: &[&str] = &["NetworkDefaultActionConfig", "NetworkRuleConfig"];
/// Any one link or DHCP document turns off Talos' default DHCP for all links.
const LINKS: &[&str] = &[
    "BondConfig",
    "BridgeConfig",
    "DHCPv4Config",
    "DHCPv6Config",
    "DummyLinkConfig",
    "HCloudVIPConfig",
    "Layer2VIPConfig",
    "LinkAliasConfig",
    "LinkConfig",
    "VLANConfig",
    "VRFConfig",
    "VethConfig",
    "WireguardConfig",
    "machine.network.interfaces",
];

pub(super) async fn add(
    ctx: &Context,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    machines: &[TalosMachine],
    credentials: &TalosConfig,
    text: String,
) -> Result<Prepared, Error> {
    let patches = ctx.patches().ok_or(Error::PatchesUnknown)?;
    let manages_kubernetes = cluster.target_version(Component::Kubernetes).is_some();
    if !are_current(ctx, machine, &patches, manages_kubernetes).await? {
        return Err(Error::PatchesUnknown);
    }
    // The patch may set what Talos cannot change later, such as disk encryption.
    for parsed in patches.iter().filter(|parsed| parsed.reaches(machine)) {
        match (&parsed.entries, parsed.patch.inactive()) {
            (_, Some(inactive)) if inactive.never_applied => {}
            (_, Some(_)) => return Err(Error::InactivePatch(parsed.patch.name_any())),
            (Err(cause), None) => {
                return Err(Error::UnusablePatch(
                    parsed.patch.name_any(),
                    cause.to_string(),
                ));
            }
            (Ok(_), None) => {}
        }
    }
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
    // The boot medium applies the configuration, and the pinned version boots with it.
    let versions = [machine.talos_version(), cluster.pinned_version(machine)].into_iter();
    let version = versions
        .flatten()
        .min_by_key(|text| text.parse::<Version>().ok());
    let own: Vec<ParsedPatch> = patches
        .iter()
        .filter(|said| said.reaches(machine))
        .map(unguarded)
        .collect();
    let previews: Vec<_> = own
        .iter()
        .flat_map(|said| &said.entries)
        .flat_map(|entries| entries.preview(machine.spec.role, version))
        .collect();
    let mut models = peers.clone();
    models.retain(|peer| boot::is_ready(peer) && peer.spec.role == machine.spec.role);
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
            let recorded = on_record(peer).iter().find(is_same);
            let needs_boot =
                risk.class == Class::Reboot || recorded.is_some_and(|r| !r.unknown.is_empty());
            boot::is_ready(peer)
                && recorded.is_some_and(|r| r.state == EntryState::Applied && !is_unproven(peer, r))
                && (!needs_boot || peer.spec.role == machine.spec.role)
        };
        // Talos cannot encrypt a volume later.
        let provisions =
            ["machine.systemDiskEncryption", "VolumeConfig"].contains(&entry.map.as_str());
        if provisions || risk.class == Class::Install || peers.iter().any(proves) {
            return true;
        }
        let is_canary = |peer: &&TalosMachine| match state(peer) {
            Some(state) => state != EntryState::Applied,
            // A worker's NoExecute taints, for example, can be set only when it joins.
            None if is_held(peer, &(entry.clone(), Some(value.clone()))) => false,
            None => {
                boot::is_ready(peer)
                    && wanted(&patches, peer)
                        .get(entry)
                        .is_some_and(|(theirs, _)| theirs == value)
            }
        };
        unproven.push(entry.clone());
        let is_own = |said: &ParsedPatch| {
            // A role's first machine is alone with patches that are meant for many.
            said.patch.spec.target.role.is_none()
                && said.contributes(entry, value)
                && !peers.iter().any(|peer| said.reaches(peer))
        };
        let is_own_network = risk.class == Class::Network
            && !risk.restarts
            && !FIREWALL.contains(&entry.map.as_str())
            && own.iter().any(is_own);
        // A kubelet that has not started yet does not restart for its taints.
        let is_quiet = !risk.restarts || entry.map == "machine.nodeTaints";
        // No machine can prove the imported values of a role's only machine, and a base lacks them.
        let is_imported = models.is_empty()
            && own
                .iter()
                .any(|parsed| parsed.patch.spec.adopt && parsed.contributes(entry, value));
        is_imported
            || is_own_network
            || (risk.class == Class::Live && is_quiet && !peers.iter().any(is_canary))
    });
    // A pending edit must not cost the machine the value that the cluster runs with, such as its CNI.
    let proven: Vec<_> = values.keys().cloned().collect();
    let read = |peer| running_configuration(ctx, credentials, peer);
    let peer_configurations = inherit_all(&mut values, &patches, &blank, &models, read).await?;
    unproven.retain(|entry| proven.contains(entry));
    drop_partial_groups(&mut values, &own, &blank);
    if values.is_empty() {
        return Ok(Prepared {
            text,
            entries: Vec::new(),
            has_patches,
        });
    }
    let context = ichor_machine_config::Context {
        seal: seal::if_available(ctx).await.map(|key| key as _),
        manages_kubernetes,
        talos_version: version,
        peer_configurations: &peer_configurations,
        others: &peers,
        ..ichor_machine_config::Context::new(&own, &blank)
    };
    let mut plan = merge_all(&context, &[], &values, &text)?;
    // Without that part of its network settings, the machine could be unreachable.
    let mut guarded = plan
        .held
        .iter()
        .filter(|change| change.reason == HeldReason::Guarded);
    if let Some(shared) = guarded.find(|change| identity::is_part(&change.map)) {
        return Err(Error::SharedIdentity(
            shared.patch.clone(),
            shared.message.clone(),
        ));
    }
    for own in &mut plan.entries {
        let entry = Entry::of(own);
        if unproven.contains(&entry) {
            own.state = EntryState::Sending;
        }
        // Deleting an adopting patch must leave the same values on old and new machines.
        let theirs = peers.iter().flat_map(|peer| on_record(peer));
        for name in theirs
            .filter(|theirs| is_of(theirs, &entry) && theirs.value == own.value)
            .flat_map(|theirs| &theirs.adopted_by)
        {
            if !own.adopted_by.contains(name) {
                own.adopted_by.push(name.clone());
            }
        }
    }
    Ok(Prepared {
        text: plan.text.unwrap_or(text),
        entries: plan.entries,
        has_patches: true,
    })
}

/// Adds the values that `peers` run, and returns the configurations that hold their long strings.
/// Fails if only an unreachable peer has a value.
async fn inherit_all<'p, F: Future<Output = Result<String, Error>>>(
    values: &mut Wanted,
    patches: &[ParsedPatch],
    machine: &TalosMachine,
    peers: &[&'p TalosMachine],
    read_configuration: impl Fn(&'p TalosMachine) -> F,
) -> Result<Vec<String>, Error> {
    let (mut configurations, mut failures) = (Vec::new(), Vec::new());
    let extended = |values: &Wanted, peer| {
        let mut more = values.clone();
        inherit(&mut more, patches, machine, peer);
        (more.len() > values.len()).then_some(more)
    };
    for peer in peers {
        let Some(more) = extended(values, peer) else {
            continue;
        };
        match read_configuration(peer).await {
            Ok(text) => {
                *values = more;
                configurations.push(text);
            }
            Err(error) if failures.len() + 1 == PEER_ATTEMPTS => return Err(error),
            Err(error) => failures.push((peer, error)),
        }
    }
    let mut failures = failures.into_iter();
    match failures.find(|(peer, _)| extended(values, peer).is_some()) {
        Some((_, error)) => Err(error),
        None => Ok(configurations),
    }
}

/// Guards protect the values that a cluster runs with. A new machine has none yet, and must match
/// the others: with the default CNI, a control plane would install Flannel beside their network.
fn unguarded(said: &ParsedPatch) -> ParsedPatch {
    let mut patch = said.patch.clone();
    patch.spec.allow.extend(guarded_paths().map(str::to_owned));
    ParsedPatch {
        patch,
        entries: said.entries.clone(),
    }
}

/// An incomplete group can lock the agent out for good, so it waits for a trial after the join.
fn drop_partial_groups(values: &mut Wanted, patches: &[ParsedPatch], machine: &TalosMachine) {
    let wanted = wanted(patches, machine);
    for group in [FIREWALL, LINKS] {
        let is_member = |entry: &Entry| group.contains(&entry.map.as_str());
        let is_missing = |(entry, value)| is_member(entry) && values.get(entry) != Some(value);
        if wanted.iter().any(is_missing) {
            values.retain(|entry, _| !is_member(entry));
        }
    }
    // Talos rejects half of a move to a component's other form.
    for component in forms::Component::ALL {
        let is_member = |entry: &Entry| forms::Component::of(entry) == Some(component);
        let is_missing = |entry| is_member(entry) && !values.contains_key(entry);
        if component.is_moved_by(&wanted) && wanted.keys().any(is_missing) {
            values.retain(|entry, _| !is_member(entry));
        }
    }
}

#[cfg(test)]
mod tests {
    use ichor_api::TalosConfigPatch;
    use ichor_machine_config::{Seal, secrets};
    use serde_json::{from_value, json};

    use super::*;

    struct Plain;

    impl Seal for Plain {
        fn seal(&self, text: &str) -> String {
            text.to_owned()
        }

        fn open(&self, sealed: &str) -> Option<String> {
            Some(sealed.to_owned())
        }
    }

    fn machine() -> TalosMachine {
        let spec =
            json!({"clusterRef": {"name": "demo"}, "role": "controlplane", "address": "192.0.2.1"});
        TalosMachine::new("cp-4", from_value(spec).unwrap())
    }

    fn from_secret(text: &str) -> ParsedPatch {
        let spec = json!({"clusterRef": {"name": "demo"}, "target": {"machines": ["cp-4"]}});
        ParsedPatch {
            patch: TalosConfigPatch::new("p", from_value(spec).unwrap()),
            entries: secrets(text, &ichor_machine_config::Consent::default(), &Plain),
        }
    }

    #[tokio::test]
    async fn values_are_inherited_from_the_first_peer_that_responds() {
        let (mut patches, machine) = ([from_secret("machine: {sysctls: {a: b}}")], machine());
        let context = ichor_machine_config::Context {
            seal: Some(&Plain),
            ..ichor_machine_config::Context::new(&patches, &machine)
        };
        let running = wanted(&patches, &machine);
        let plan = merge_all(&context, &[], &running, "machine: {}").unwrap();
        patches[0].entries = secrets(
            "machine: {sysctls: {a: untested}}",
            &ichor_machine_config::Consent::default(),
            &Plain,
        );

        // A peer named `down` does not respond.
        for (names, expected) in [
            (&["a", "b"][..], Some("a")),
            (&["down", "b"], Some("b")),
            (&["down"], None),
            (&["down", "down", "c"], None),
        ] {
            let peer = |name: &&str| {
                let mut peer = TalosMachine::new(name, machine.spec.clone());
                peer.status.get_or_insert_default().configuration = plan.entries.clone();
                peer
            };
            let peers: Vec<_> = names.iter().map(peer).collect();
            let read = |peer: &TalosMachine| {
                let name = peer.metadata.name.clone().filter(|name| name != "down");
                std::future::ready(name.ok_or(Error::PatchesUnknown))
            };
            let (mut values, peers) = (Wanted::new(), Vec::from_iter(&peers));
            let read = inherit_all(&mut values, &patches, &machine, &peers, read).await;
            assert_eq!(read.ok(), expected.map(|name| vec![name.to_owned()]));
            assert_eq!(values == running, expected.is_some(), "{names:?}");
        }
    }

    #[test]
    fn guarded_values_from_a_secret_are_in_the_first_configuration() {
        let said = from_secret(
            "cluster: {network: {cni: {name: none}}}\n---\n{apiVersion: v1alpha1, kind: VolumeConfig, name: EPHEMERAL, encryption: {provider: luks2}}",
        );
        let (patches, machine) = ([unguarded(&said)], machine());
        let context = ichor_machine_config::Context {
            seal: Some(&Plain),
            ..ichor_machine_config::Context::new(&patches, &machine)
        };
        let plan = merge_all(
            &context,
            &[],
            &wanted(&patches, &machine),
            "machine: {type: controlplane}\n",
        )
        .unwrap();
        assert!(plan.held.is_empty(), "{plan:?}");
        let text = plan.text.unwrap();
        assert!(text.contains("cni") && text.contains("luks2"), "{text}");
    }

    #[test]
    fn links_are_included_only_together() {
        let patches = ["eth1", "eth0"].map(|name| {
            from_secret(&format!(
                "{{apiVersion: v1alpha1, kind: LinkConfig, name: {name}, mtu: 9000}}"
            ))
        });
        for (proven, included) in [(2, 2), (1, 0)] {
            let mut values = wanted(&patches[..proven], &machine());
            drop_partial_groups(&mut values, &patches, &machine());
            assert_eq!(values.len(), included, "{values:?}");
        }
    }

    #[test]
    fn a_firewall_is_included_only_with_all_its_rules() {
        let patches = [
            "machine: {sysctls: {a: b}}",
            "{apiVersion: v1alpha1, kind: NetworkDefaultActionConfig, ingress: block}",
            "{apiVersion: v1alpha1, kind: NetworkRuleConfig, name: apid, portSelector: {protocol: tcp}}",
        ]
        .map(from_secret);
        for (proven, all, included) in [(3, 3, 3), (2, 3, 1)] {
            let mut values = wanted(&patches[..proven], &machine());
            drop_partial_groups(&mut values, &patches[..all], &machine());
            assert_eq!(values.len(), included, "{values:?}");
        }
    }
}
