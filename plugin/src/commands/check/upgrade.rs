//! Plans the upgrade from the versions and installers of the earlier revision.

use ichor_api::upgrade::Component;
use ichor_api::{MachineRole, TalosCluster, TalosMachine};
use ichor_diagnosis::change::describe;
use ichor_machine_config::{ParsedPatch, assumed_record, wanted};
use ichor_manifests::{Key, Severity};
use ichor_text::shell::Command;
use ichor_upgrade::compatibility::{self, OLDEST_UPGRADABLE, newest_tested};
use ichor_upgrade::{Hop, Version, check_pair, extensions};
use itertools::Itertools as _;
use serde_json::json;

use super::assumed;
use super::forecast::{Cluster, Forecast};
use crate::plan::upgrade::untested;
use crate::view::check::Effect;

/// The version in the spec. `None` if it is absent, or has a variable.
pub fn version(cluster: &TalosCluster, component: Component) -> Option<Version> {
    cluster.target_version(component)?.parse().ok()
}

fn field(component: Component) -> String {
    format!("/spec/{}/version", component.key())
}

pub fn add(forecast: &mut Forecast<'_>, cluster: &Cluster<'_>) {
    let (key, new) = (cluster.key, cluster.new);
    warn_of_pair(forecast, cluster);
    if !forecast.predicts(cluster) || !new.manages_versions() {
        return;
    }
    let mut known = [None, None];
    for (running, component) in known.iter_mut().zip(Component::ALL) {
        let from = cluster.old.and_then(|old| version(old, component));
        let to = version(new, component);
        match (&from, &to) {
            (Some(from), Some(to)) if to < from => {
                warn_of_lowering(forecast, cluster, component, [from, to]);
            }
            (Some(_), Some(_)) => {}
            _ if cluster.edits(component) && new.target_version(component).is_some() => {
                let effect = if component == Component::Talos {
                    "reboots them"
                } else {
                    "restarts their services"
                };
                forecast.unknown(key, &format!("whether the machines run this {component} version. If not, an upgrade {effect}"));
            }
            _ => {}
        }
        *running = from.into_iter().chain(to).min();
    }
    let is_unknown = known.contains(&None);
    let Some(running) = complete(known, new) else {
        return;
    };
    let mut target = new.clone();
    target.spec.talos.version = version(new, Component::Talos).map(|own| own.to_string());
    if let Some(kubernetes) = &mut target.spec.kubernetes {
        kubernetes.version = version(new, Component::Kubernetes).map(|own| own.to_string());
    }
    let mut machines: Vec<_> = cluster
        .machines
        .iter()
        .map(|own| assumed::installed(cluster, *own, &running))
        .collect();
    // The machines may be in other files, or only in the cluster. A nameless one stands for them.
    let stand_in =
        stand_in(cluster).filter(|_| !machines.iter().any(TalosMachine::is_control_plane));
    machines.extend(
        stand_in
            .iter()
            .map(|own| assumed::installed(cluster, (Some(own), own), &running)),
    );
    let plan = ichor_upgrade::plan(&target, &machines);
    let edited = Component::ALL.into_iter().find(|c| cluster.edits(*c));
    let at = match edited {
        Some(component) => field(component),
        None if new.spec.talos.pins.is_empty() => "/spec/upgrades".to_owned(),
        None => "/spec/talos/pins".to_owned(),
    };
    let blockers = plan.blockers.iter().chain(&plan.blocked_workers);
    // Each further machine would repeat the message.
    for blocker in blockers.unique_by(|blocker| blocker.reason) {
        let message = format!("the upgrade is blocked: {blocker}");
        forecast.find(Severity::Blocked, key, &at, message);
    }
    let request = extensions::request(&target, &machines);
    // Without an earlier revision, nothing says that a machine runs another image.
    if cluster.old.is_none() && plan.hops.iter().all(|hop| hop.from == hop.to) {
        return;
    }
    for hop in &plan.hops {
        let request = request
            .as_deref()
            .filter(|_| hop.component == Component::Talos);
        add_hop(forecast, key, hop, request);
    }
    let patches = cluster.patches(&forecast.review.after).into_iter();
    let patches: Vec<_> = patches
        .map(|(_, patch)| ParsedPatch::new(patch.clone()))
        .collect();
    let records = machines
        .iter()
        .flat_map(|m| assumed_record(&wanted(&patches, m)));
    for subject in untested::unchecked(&plan, records) {
        forecast.caveat(key, &subject);
    }
    let has_new_installers = cluster
        .old
        .is_none_or(|old| old.installers() != new.installers())
        && !new.installers().is_empty();
    let listed = cluster
        .machines
        .iter()
        .filter(|(_, machine)| machine.is_control_plane());
    let is_partial = i64::try_from(listed.count())
        .is_ok_and(|listed| listed < new.spec.control_plane.count.into());
    if is_partial && (has_new_installers || !plan.hops.is_empty()) {
        let cause = match stand_in {
            Some(_) => "has no approved control plane",
            None => "lacks some control planes",
        };
        forecast.unknown(
            key,
            &format!("which machines restart or reboot, because the input {cause}"),
        );
    }
    if plan.reboots() > 0 {
        forecast.caveat(
            key,
            "the installer images. A machine that already runs its installer does not reboot",
        );
    }
    if !plan.hops.is_empty() {
        forecast.caveat(key, "etcd, the drains and the machines' health. To check these before the merge: kubectl ichor plan upgrade");
    }
    if !plan.hops.is_empty() && is_unknown {
        forecast.caveat(key, "whether Talos supports the Kubernetes version, because the files name only one of them");
    }
}

/// Adds a version that fits the other one, in place of an unknown one. No message shows it.
fn complete([talos, kubernetes]: [Option<Version>; 2], new: &TalosCluster) -> Option<[Version; 2]> {
    let first = |minor| format!("v{minor}.0").parse().ok();
    let talos: Version = talos.or_else(|| {
        let tested = newest_tested(Component::Talos);
        let wanted = version(new, Component::Kubernetes).map(|wanted| wanted.minor());
        let unsupported = wanted.filter(|wanted| check_pair(tested, *wanted).is_err());
        first(unsupported.map_or(tested, |wanted| {
            compatibility::talos_for(wanted).max(OLDEST_UPGRADABLE)
        }))
    })?;
    let newest = version(new, Component::Talos).unwrap_or_else(|| talos.clone());
    let kubernetes = kubernetes.or_else(|| first(compatibility::kubernetes(newest.minor()).0))?;
    Some([talos, kubernetes])
}

fn stand_in(cluster: &Cluster<'_>) -> Option<TalosMachine> {
    let spec = json!({"clusterRef": {"name": cluster.key.name}, "role": MachineRole::ControlPlane, "address": "", "approved": true});
    Some(TalosMachine::new(
        STAND_IN,
        serde_json::from_value(spec).ok()?,
    ))
}

/// No TalosMachine can have this name.
const STAND_IN: &str = "a control plane";

fn add_hop(forecast: &mut Forecast<'_>, key: &Key, hop: &Hop, extensions: Option<&str>) {
    let is_talos = hop.component == Component::Talos;
    let (from, to) = (hop.from.to_string(), hop.to.to_string());
    let mut change = match extensions {
        _ if hop.from != hop.to || !is_talos => {
            let versions = describe(hop.component, Some(&from), &to, extensions);
            format!("upgrade {versions}")
        }
        Some(extensions) => format!("install a new image: {extensions}"),
        None => "install a new image".to_owned(),
    };
    if hop.backup {
        change.push_str(", after an etcd backup");
    }
    let step = forecast.step(key, change);
    step.effect = if is_talos {
        Effect::Reboot
    } else {
        Effect::Restart
    };
    let names = hop.machines.iter().map(|machine| machine.name.clone());
    step.machines = names.filter(|name| name != STAND_IN).collect();
    step.irreversible.clone_from(&hop.point_of_no_return);
}

/// Without an earlier revision, the machines may already run an unsupported pair.
fn warn_of_pair(forecast: &mut Forecast<'_>, cluster: &Cluster<'_>) {
    let versions = Component::ALL.map(|component| Some(version(cluster.new, component)?.minor()));
    let is_planned = forecast.predicts(cluster)
        && cluster
            .old
            .is_some_and(|old| version(old, Component::Kubernetes).is_some());
    if let [Some(talos), Some(kubernetes)] = versions
        && let supported = compatibility::kubernetes(talos)
        && !is_planned
        && !supported.contains(kubernetes)
    {
        let message = format!(
            "Talos {talos} supports Kubernetes {supported}, not {kubernetes}, so an upgrade to this version would be blocked"
        );
        let at = field(Component::Kubernetes);
        forecast.find(Severity::Warning, cluster.key, &at, message);
    }
}

fn warn_of_lowering(
    forecast: &mut Forecast<'_>,
    cluster: &Cluster<'_>,
    component: Component,
    [from, to]: [&Version; 2],
) {
    let subject = format!(
        "whether the machines have reached {component} {from}. Those that run less than {to} are upgraded, which for a new minor version cannot be undone"
    );
    forecast.unknown(cluster.key, &subject);
    let result = format!(
        "Ichor does not downgrade {component} to {to}, and starts no upgrade while a machine runs {from}"
    );
    let (advice, command) = if component == Component::Kubernetes && to.minor() < from.minor() {
        let advice = "Such a machine cannot return to an earlier minor version. To see what the machines run";
        (advice, "kubectl ichor status")
    } else {
        let advice = "To return such machines, run this after the merge";
        (advice, "kubectl ichor undo")
    };
    let (message, command) = (format!("{result}. {advice}"), Command::new(command));
    forecast.advise(cluster.key, &field(component), message, command);
}
