//! Checks the settings that only new pods use: the cluster's DNS address, and registries.
//!
//! Any DNS response counts. After two connection, TLS or authentication errors, a registry counts as failing; a rate
//! limit stops nothing. A proxy takes effect at a boot, so its pulls run before and after the reboot.

use ichor_api::TalosMachine;
use ichor_api::conditions::TrialReason;
use ichor_k8s::DirectReader;
use ichor_machine_config::network::Check;
use ichor_machine_config::network::cluster_dns::DnsChange;
use ichor_machine_config::network::registries::{self, RegistryChange};
use ichor_machine_config::{ParsedPatch, Plan, Trial, title};
use ichor_rollout::registries::{expect, registry_of};
use ichor_rollout::standing::suspect;
use ichor_rollout::stored::{proven, undoes};
use ichor_text::abridged;
use kube::ResourceExt as _;

use super::assess::Observed;
use super::health::Unhealthy;
use super::planning::Planned;
use super::record::Warning;
use crate::error::PassError;
use crate::probe::{cluster_dns, registries::responding};
use crate::runtime::context::Context;
use crate::runtime::time::stamp;
use crate::safeguards::mode::{self, Work};

/// The titles of the unconfirmed entries whose field or document is selected.
fn open_titles(plan: &Plan, select: fn(&str) -> bool) -> Vec<String> {
    let open = plan
        .entries
        .iter()
        .filter(|entry| entry.is_open() && select(&entry.map));
    open.map(|entry| title(&entry.map, &entry.key)).collect()
}

/// Checks a `clusterDNS` that is on trial. Returns a warning if that is impossible.
pub(super) async fn check_dns(
    ctx: &Context,
    machine: &TalosMachine,
    patches: &[ParsedPatch],
    planned: &Planned,
    is_local: bool,
) -> Result<Option<Warning>, Unhealthy> {
    let titles = open_titles(&planned.plan, |map| map.to_lowercase().contains("kubelet"));
    // An edit of a suspected setting can be another mistake, unlike its removal.
    let mut open = planned.plan.entries.iter().filter(|entry| entry.is_open());
    let is_undo = open.all(|entry| entry.patch.is_empty()) && undoes(machine, titles.clone());
    let is_tested = planned.plan.trial == Trial::Runs
        && !titles.is_empty()
        && !Check::ClusterDns.is_skipped(patches, machine)
        && !is_undo;
    let change = is_tested.then(|| DnsChange::between(&planned.persistent, &planned.active));
    let Some(change) = change.flatten() else {
        return Ok(None);
    };
    let cause = if !is_local {
        "the agent runs in another cluster"
    } else if !change.is_service {
        "an address is outside the Service subnet"
    } else if cluster_dns::responds(ctx, &change.new, &change.domain).await {
        return Ok(None);
    } else if cluster_dns::responds(ctx, &change.old, &change.domain).await {
        let message =
            "no DNS server responds at the new clusterDNS, so new pods could not resolve names";
        return Err(Unhealthy::Dependency(
            TrialReason::ClusterDNSFailed,
            message.to_owned(),
        ));
    } else {
        "neither the old nor the new address responds to the agent"
    };
    Ok(Some(Warning {
        reason: "ClusterDNSNotChecked",
        note: format!(
            "the new clusterDNS was not checked, because {cause}. Resolve a name from a new pod on this Node"
        ),
    }))
}

/// Adds the registries that respond before the plan changes their settings to the baseline, and a
/// warning if some settings cannot be checked.
pub(super) async fn expect_registries(
    ctx: &Context,
    observed: &mut Observed,
) -> Result<(), PassError> {
    let (Ok(plan), Some((talos, before))) = (&observed.snapshot.plan, &observed.talos) else {
        return Ok(());
    };
    let (machine, titles) = (&observed.machine, open_titles(plan, registries::is_part));
    // The final check before the call follows the intent, which has stored the results.
    let is_new = !titles.is_empty() && plan.trial == Trial::None && machine.intent().is_none();
    let after = plan.text.as_ref().filter(|_| is_new);
    let Some(change) = after.and_then(|after| RegistryChange::between(before, after)) else {
        return Ok(());
    };
    let (namespace, cluster) = (
        machine.namespace().unwrap_or_default(),
        &machine.spec.cluster_ref.name,
    );
    // The same refusal stops the change itself.
    let Ok(_admitted) = mode::admit(ctx, &namespace, cluster, Work::on(machine)).await else {
        return Ok(());
    };
    let settings = abridged(&titles, 3);
    let mut cause = "the machine has no Node";
    if let Some((client, _)) = &observed.node {
        // A repair has no baseline, so the record of the machine's reboot or damage follows its pulls.
        let known = observed
            .baseline
            .as_deref()
            .or(machine.unaccepted_recovery());
        let mut record = known.map_or_else(|| proven(machine, &stamp()), |r| Box::new(r.clone()));
        for repository in responding(&DirectReader::new(client.clone()), talos, &change).await? {
            expect(&mut record, repository, &settings);
        }
        let is_checked = change.hosts.iter().all(|host| {
            let mut probes = record.registries.iter();
            probes.any(|probe| change.applies(host, registry_of(&probe.repository)))
        });
        // A Node that is not Ready may have no such record.
        let is_first = record.proven && !record.registries.is_empty();
        if is_first {
            (record.proven, record.changed_at) = (false, stamp());
        }
        if !record.proven {
            if is_first || observed.baseline.is_none() {
                suspect(&mut record, titles, &stamp());
            }
            observed.baseline = Some(record);
        }
        cause = match (is_checked, change.has_image_cache) {
            (true, false) => return Ok(()),
            (true, true) => "Talos' image cache hides most errors of a test pull",
            (false, _) => {
                "no running pod uses them, or a test pull already failed before the change"
            }
        };
    }
    observed.unchecked.push(Warning {
        reason: "RegistryNotChecked",
        note: format!(
            "the change to {settings} was not checked for some registries, because {cause}"
        ),
    });
    Ok(())
}
