//! Describes the changes that no planner covers, so that none goes unmentioned.

use std::collections::BTreeSet;

use ichor_api::cluster::DeletionPolicy;
use ichor_api::names::{ALLOW_DELETE, GROUP};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_manifests::{Change, Key, Review, Severity};
use ichor_rules::count::stable_count;
use serde_json::Value;

use super::forecast::{Forecast, members};
use crate::ui::error::ichor;
use crate::view::check::Effect;

pub fn add(forecast: &mut Forecast<'_>) {
    if !forecast.has_base {
        return;
    }
    let review = forecast.review;
    let described: BTreeSet<_> = forecast
        .steps
        .iter()
        .map(|own| (own.namespace.clone(), own.object.clone()))
        .collect();
    for change in &review.changes {
        let key = &change.key;
        add_requests(forecast, change);
        let patch = review.after.patches.get(key);
        let patch = patch.or(review.before.patches.get(key));
        if patch
            .is_some_and(|patch| cluster_of(review, key, &patch.spec.cluster_ref.name).is_none())
        {
            forecast.unknown(key, "whether the change restarts or reboots machines, because the input lacks its TalosCluster");
        }
        let is_described = described.contains(&(key.namespace.clone(), key.to_string()));
        let description = match (&change.old, &change.new) {
            (_, None) if let Some(old) = review.before.machines.get(key) => {
                remove(forecast, key, old);
                continue;
            }
            (_, None) if let Some(old) = review.before.clusters.get(key) => {
                tear_down(forecast, key, old);
                continue;
            }
            (None, None) => {
                forecast.unknown(key, "whether deleting the object restarts, reboots or wipes machines, because its earlier manifest is invalid or encrypted");
                "delete the object".to_owned()
            }
            (Some(_), None) => "delete the object".to_owned(),
            (None, Some(_)) => "create the object".to_owned(),
            (Some(old), Some(new)) => {
                let mut fields = changed_fields(old, new);
                // A new section also gets its defaults, which have applied without the section.
                if let Some([old, new]) = &change.written {
                    let is_written = |manifest: &Value, path: &String| {
                        manifest
                            .pointer(&format!("/{}", path.replace('.', "/")))
                            .is_some()
                    };
                    fields.retain(|path| is_written(old, path) || is_written(new, path));
                }
                let is_version =
                    |path: &str| ["spec.talos.version", "spec.kubernetes.version"].contains(&path);
                fields.retain(|path| {
                    !is_described || (key.kind == "TalosCluster" && !is_version(path))
                });
                if fields.is_empty() {
                    continue;
                }
                format!("change {}", fields.join(", "))
            }
        };
        if !is_described || key.kind == "TalosCluster" {
            forecast.step(key, description);
        }
    }
    for key in &review.unreadable_changes {
        forecast.unknown(key, "whether the change restarts or reboots machines, because the manifest is encrypted or depends on variables");
    }
}

/// The TalosCluster `name` in the namespace of `key`, after the merge.
fn cluster_of<'r>(review: &'r Review, key: &Key, name: &str) -> Option<&'r Key> {
    let mut clusters = review.after.clusters.keys();
    clusters.find(|cluster| cluster.namespace == key.namespace && cluster.name == name)
}

/// The paths, to a depth of three, at which two manifests differ. Map keys stay hidden.
fn changed_fields(old: &Value, new: &Value) -> Vec<String> {
    fn collect(path: &str, old: &Value, new: &Value, found: &mut Vec<String>) {
        let names: BTreeSet<_> = [old, new]
            .into_iter()
            .filter_map(Value::as_object)
            .flat_map(|own| own.keys())
            .collect();
        let is_deep = path.matches('.').count() == 3 || path.starts_with(".metadata.");
        if old != new && (is_deep || names.is_empty()) {
            found.push(path.trim_start_matches('.').to_owned());
        } else if old != new {
            for name in names {
                collect(&format!("{path}.{name}"), &old[name], &new[name], found);
            }
        }
    }
    let mut found = Vec::new();
    collect("", old, new, &mut found);
    found
}

/// Lists the fields and annotations that can start work on machines.
fn add_requests(forecast: &mut Forecast<'_>, change: &Change) {
    let (key, Some(new)) = (&change.key, &change.new) else {
        return;
    };
    let old = change.old.as_ref().unwrap_or(&Value::Null);
    let sets = |pointer: &str| {
        new.pointer(pointer)
            .is_some_and(|own| *own != false && old.pointer(pointer) != Some(own))
    };
    match key.kind.as_str() {
        "TalosOperation" if change.old.is_none() => {
            forecast.unknown(key, "whether the operation is permitted and safe, and which machines it restarts, reboots or wipes");
        }
        "TalosMachine"
            if ["/spec/approved", "/spec/join", "/spec/replaceMember"]
                .into_iter()
                .any(sets)
                && new["spec"]["approved"] == true =>
        {
            forecast.unknown(key, "whether the machine can join, and which versions it runs. Joining or upgrading it reboots it");
        }
        "TalosCluster" if new["spec"]["mode"] == "Observe" => {
            let description = "in Observe mode, the merge changes no machine";
            forecast.step(key, description);
        }
        "TalosCluster" if change.old.is_none() || old["spec"]["mode"] == "Observe" => {
            forecast.unknown(key, "the pending upgrades, patches and joins that start when Ichor begins to manage the cluster. To see them: kubectl ichor status");
        }
        "TalosCluster" => {
            let differs = |pointer: &str| old.pointer(pointer) != new.pointer(pointer);
            let releases = sets("/spec/configuration/reboots")
                || sets("/spec/rollout/allowDowntime")
                || (old["spec"]["rollout"]["paused"] == true && differs("/spec/rollout/paused"));
            let subject = "whether earlier upgrades or patches still wait. The new settings can let them restart and reboot machines";
            if releases {
                forecast.unknown(key, subject);
            } else if [
                "/spec/rollout",
                "/spec/upgrades",
                "/spec/backup",
                "/spec/workers",
                "/spec/schedulable",
            ]
            .into_iter()
            .any(differs)
            {
                forecast.caveat(key, subject);
            }
        }
        _ => {}
    }
    let annotations = new["metadata"]["annotations"].as_object();
    for (name, value) in annotations.into_iter().flatten() {
        if name.starts_with(GROUP)
            && name != ALLOW_DELETE
            && old["metadata"]["annotations"][name] != *value
        {
            forecast.unknown(
                key,
                &format!("the effect of the annotation {name}, which can start or release work"),
            );
        }
    }
}

fn remove(forecast: &mut Forecast<'_>, key: &Key, machine: &TalosMachine) {
    let step = forecast.step(key, "delete the object");
    if !machine.consents(ALLOW_DELETE) {
        let message = format!(
            "admission refuses to prune a machine without the annotation {ALLOW_DELETE}. Unless the machine is already gone, restore its manifest, and remove the machine with this command"
        );
        forecast.advise(key, "", message, ichor("remove", &key.name));
        forecast.unknown(key, "whether the object in the cluster has that annotation. If it has, the sync wipes the machine");
    } else if machine.spec.approved {
        (step.effect, step.machines) = (Effect::Wipe, vec![key.name.clone()]);
        step.irreversible = Some("the wipe destroys the machine's local data".to_owned());
        let message = "the sync drains and wipes the machine. To check quorum, pods and local data before the merge".to_owned();
        forecast.advise(key, "", message, ichor("plan remove", &key.name));
        forecast.caveat(
            key,
            "whether etcd, spec.controlPlane.count, the remaining workers and Observe mode permit the removal",
        );
        warn_of_count(forecast, key, machine);
    }
}

/// The input may lack some control planes, so this warns only if the earlier revision had enough.
fn warn_of_count(forecast: &mut Forecast<'_>, key: &Key, machine: &TalosMachine) {
    let (review, name) = (forecast.review, &machine.spec.cluster_ref.name);
    let Some(cluster) = cluster_of(review, key, name) else {
        return;
    };
    let [before, left] = [&review.before, &review.after]
        .map(|objects| stable_count(members(objects, cluster).map(|(_, member)| member)));
    if let Ok(declared) = usize::try_from(review.after.clusters[cluster].spec.control_plane.count)
        && machine.is_control_plane()
        && (left + 1..=before).contains(&declared)
    {
        let message = format!(
            "the removal is blocked while the machine is healthy, because {left} of the {declared} control planes in spec.controlPlane.count would remain. Add another control plane first"
        );
        forecast.find(Severity::Warning, key, "", message);
    }
}

fn tear_down(forecast: &mut Forecast<'_>, key: &Key, cluster: &TalosCluster) {
    if cluster.spec.deletion_policy != DeletionPolicy::Reset {
        let description =
            "delete the cluster and its TalosMachines, and leave the machines running";
        forecast.step(key, description);
        return;
    }
    let wiped = members(&forecast.review.before, key).filter(|(_, m)| m.spec.approved);
    let step = forecast.step(key, "delete the cluster");
    (step.effect, step.machines) = (Effect::Wipe, wiped.map(|(m, _)| m.name.clone()).collect());
    step.irreversible = Some("deletionPolicy Reset wipes every machine of the cluster".to_owned());
}
