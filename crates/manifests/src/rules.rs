//! Applies the webhook's rules to the objects of a revision.

use std::collections::BTreeMap;

use ichor_admission::{cluster, machine, patch, switches};
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine};
use ichor_machine_config::admit;
use ichor_rules::unique::{canonical, clash};
use jiff::Timestamp;
use serde_json::Value;

use crate::finding::Severity::{NotChecked, Refused, Warning};
use crate::finding::{Key, Problem};
use crate::review::Objects;

/// The problems of each object in `after`.
pub(crate) fn all(
    before: &Objects,
    after: &Objects,
    now: Timestamp,
) -> BTreeMap<Key, Vec<Problem>> {
    let mut found = BTreeMap::new();
    for (key, new) in &after.clusters {
        let mut problems = of_cluster(before.clusters.get(key), new, now);
        problems.extend(unknown_installer_targets(key, new, after));
        problems.extend(unknown_pin_targets(key, new, after));
        found.insert(key.clone(), problems);
    }
    for (key, new) in &after.patches {
        found.insert(
            key.clone(),
            of_patch(key, before.patches.get(key), new, after),
        );
    }
    let mut claims = Claims::default();
    let is_placed = |key: &Key, new: &TalosMachine| {
        before.machines.get(key).is_some_and(|old| {
            (&old.spec.address, &old.spec.node_name) == (&new.spec.address, &new.spec.node_name)
        })
    };
    let was_approved = |key: &Key| {
        let old = before.machines.get(key);
        old.is_some_and(|old| old.spec.approved)
    };
    let mut earlier = Claims::default();
    for (key, machine) in &before.machines {
        earlier.add(key, machine);
    }
    let mut control_planes = BTreeMap::<_, Vec<TalosMachine>>::new();
    // Of two machines that conflict, the new one is refused.
    let mut machines: Vec<_> = after.machines.iter().collect();
    machines.sort_by_key(|(key, new)| (!is_placed(key, new), !was_approved(key)));
    for (key, new) in machines {
        let mut own = Vec::new();
        if let Some(clash) = clash(claims.rivals(key, new), new) {
            own.push(Problem::new(
                Refused,
                &format!("/{}", clash.field.replace('.', "/")),
                clash.to_string(),
            ));
        } else if let Some(clash) =
            clash(earlier.rivals(key, new), new).filter(|_| !is_placed(key, new))
        {
            let message = format!(
                "whether TalosMachine {} has released this {} by then. Until it has, admission refuses the object",
                clash.with, clash.field
            );
            own.push(Problem::new(NotChecked, "", message));
        }
        claims.add(key, new);
        let owner = sibling(key, "TalosCluster", &new.spec.cluster_ref.name);
        match after.clusters.get(&owner) {
            None => own.extend(missing(&owner, after)),
            Some(cluster) if new.is_control_plane() && new.spec.approved => {
                let others = control_planes.entry(owner).or_default();
                let second = machine::second_control_plane(cluster, others, &key.name);
                own.extend(
                    second
                        .err()
                        .filter(|_| !was_approved(key))
                        .map(Problem::from),
                );
                others.push(new.clone());
            }
            Some(_) if was_approved(key) && !new.spec.approved => {
                let message = "whether this is the last worker, whose approval only the RBAC verb override can withdraw";
                own.push(Problem::new(NotChecked, "", message));
            }
            Some(_) => {}
        }
        found.insert(key.clone(), own);
    }
    found
}

/// Warnings about the annotations that `new` sets.
pub(crate) fn switches(old: Option<&Value>, new: &Value) -> Vec<Problem> {
    let warnings = switches::warnings(|key| {
        let value = &new["metadata"]["annotations"][key];
        value
            .as_str()
            .filter(|_| old.is_none_or(|old| old["metadata"]["annotations"][key] != *value))
    });
    warnings
        .into_iter()
        .map(|text| Problem::new(Warning, "/metadata/annotations", text))
        .collect()
}

/// The key of an object in the namespace of `member`.
fn sibling(member: &Key, kind: &str, name: &str) -> Key {
    Key {
        kind: kind.to_owned(),
        name: name.to_owned(),
        ..member.clone()
    }
}

fn missing(cluster: &Key, all: &Objects) -> Vec<Problem> {
    let unknown = format!(
        "the rules and effects that depend on {cluster}, because the input has no valid manifest of it"
    );
    let mut problems = vec![Problem::new(NotChecked, "", unknown)];
    if let Some(other) = all
        .clusters
        .keys()
        .find(|own| own.namespace == cluster.namespace)
    {
        let message = format!(
            "spec.clusterRef names {}, but the input has {other}",
            cluster.name
        );
        problems.push(Problem::new(Warning, "/spec/clusterRef", message));
    }
    problems
}

fn of_cluster(old: Option<&TalosCluster>, new: &TalosCluster, now: Timestamp) -> Vec<Problem> {
    let results = [
        cluster::backup(old, new, now),
        cluster::rollout(old, new, now),
        cluster::storage(old, new),
    ];
    let refused = results.into_iter().filter_map(Result::err);
    refused.map(Problem::from).collect()
}

/// A worker whose name is misspelled would be upgraded although it is meant to be pinned.
fn unknown_pin_targets(key: &Key, cluster: &TalosCluster, all: &Objects) -> Vec<Problem> {
    let pins = cluster.spec.talos.pins.iter();
    let names = pins.flat_map(|pin| pin.target.machines.iter().flatten());
    let is_worker = |name: &String| {
        let machine = all.machines.get(&sibling(key, "TalosMachine", name));
        machine.is_some_and(|machine| !machine.is_control_plane())
    };
    let unknown = names.filter(|name| !all.machines.is_empty() && !is_worker(name));
    let warn = |name| {
        let message = format!("spec.talos.pins names {name}, but the input has no such worker");
        Problem::new(Warning, "/spec/talos/pins", message)
    };
    unknown.map(warn).collect()
}

/// A machine whose name is misspelled would be upgraded without its installer.
fn unknown_installer_targets(key: &Key, cluster: &TalosCluster, all: &Objects) -> Vec<Problem> {
    let entries = cluster.installers().iter();
    let names = entries.flat_map(|entry| entry.target.machines.iter().flatten());
    let is_known = |name: &String| {
        all.machines
            .contains_key(&sibling(key, "TalosMachine", name))
    };
    let unknown = names.filter(|name| !all.machines.is_empty() && !is_known(name));
    let warn = |name| {
        let message = format!(
            "spec.upgrades.installers names {name}, but the input has no such TalosMachine"
        );
        Problem::new(Warning, "/spec/upgrades/installers", message)
    };
    unknown.map(warn).collect()
}

fn of_patch(
    key: &Key,
    old: Option<&TalosConfigPatch>,
    new: &TalosConfigPatch,
    all: &Objects,
) -> Vec<Problem> {
    let owner = sibling(key, "TalosCluster", &new.spec.cluster_ref.name);
    let cluster = all.clusters.get(&owner);
    let mut problems = cluster.map_or_else(|| missing(&owner, all), |_| Vec::new());
    let manages_kubernetes =
        cluster.is_some_and(|own| own.target_version(Component::Kubernetes).is_some());
    if let Err(error) = admit(&new.spec, manages_kubernetes) {
        // The webhook does not validate a stored patch again.
        let is_stored = old.is_some_and(|old| {
            (&old.spec.patch, &old.spec.allow) == (&new.spec.patch, &new.spec.allow)
        });
        let severity = if is_stored { Warning } else { Refused };
        problems.push(Problem::new(
            severity,
            "/spec/patch",
            format!("the patch is invalid: {error}"),
        ));
    }
    if let Some(source) = &new.spec.patch_from {
        let message = format!(
            "the patch in Secret {}, and whether a change of it restarts or reboots machines",
            source.secret_key_ref.name
        );
        problems.push(Problem::new(NotChecked, "", message));
    }
    let find = |name: &str| all.machines.get(&sibling(key, "TalosMachine", name));
    match patch::named_machines(new, find) {
        Ok(None) => {}
        Ok(Some(_)) if all.machines.is_empty() => {
            problems.push(Problem::new(
                NotChecked,
                "",
                "spec.target.machines, because the input has no TalosMachine",
            ));
        }
        Ok(Some(warning)) => problems.push(Problem::new(Warning, "/spec/target", warning)),
        Err(violation) => problems.push(violation.into()),
    }
    problems
}

/// Something that only one machine of a cluster can have.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Address((String, u16)),
    Node(String),
}

/// Finds the machines that may clash with one, without comparing all pairs.
#[derive(Default)]
struct Claims<'m>(BTreeMap<(Key, Claim), Vec<&'m TalosMachine>>);

impl<'m> Claims<'m> {
    fn keys(key: &Key, machine: &TalosMachine) -> Vec<(Key, Claim)> {
        let spec = &machine.spec;
        let claims = [Claim::Address(canonical(&spec.address))]
            .into_iter()
            .chain(spec.node_name.clone().map(Claim::Node));
        claims
            .map(|claim| (sibling(key, "TalosCluster", &spec.cluster_ref.name), claim))
            .collect()
    }

    fn add(&mut self, key: &Key, machine: &'m TalosMachine) {
        for claim in Self::keys(key, machine) {
            self.0.entry(claim).or_default().push(machine);
        }
    }

    fn rivals(&self, key: &Key, machine: &TalosMachine) -> Vec<&'m TalosMachine> {
        let keys = Self::keys(key, machine);
        keys.iter()
            .filter_map(|claim| self.0.get(claim))
            .flatten()
            .copied()
            .collect()
    }
}
