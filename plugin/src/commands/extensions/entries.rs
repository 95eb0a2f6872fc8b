//! Rewrites `spec.upgrades.installers` so that only the given machines get another installer. No I/O.
//!
//! A new entry that selects by role or label also applies to machines that join later. If Git has an entry that the
//! cluster lacks, `--override` saves a patch, because a pull request would delete that entry.

use ichor_api::target::MachineTarget;
use ichor_api::upgrade::InstallerChoice;
use ichor_api::{TalosCluster, TalosMachine};

use crate::client::resources::name_of;

/// The most entries that the API accepts.
pub(super) const LIMIT: usize = 32;
/// The most machines that one target can name.
const NAMES: usize = 256;

/// A new installer, and the machines that get it.
pub(super) struct Assignment<'m> {
    pub repository: String,
    pub extensions: Vec<String>,
    pub overlay: Option<String>,
    pub machines: Vec<&'m TalosMachine>,
}

impl Assignment<'_> {
    fn entry(&self, target: MachineTarget) -> InstallerChoice {
        InstallerChoice {
            target,
            repository: self.repository.clone(),
            extensions: self.extensions.clone(),
            overlay: self.overlay.clone(),
        }
    }
}

/// An entry is edited if all of its machines change, and is otherwise preceded by a new one. A new
/// entry has one of `targets` if that selects no other machine, and otherwise names its machines.
pub(super) fn rewritten(
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    assignments: &[Assignment<'_>],
    targets: &[MachineTarget],
) -> Vec<InstallerChoice> {
    let old = cluster.installers();
    let position = |machine: &TalosMachine| {
        let found = old.iter().position(|entry| entry.target.includes(machine));
        found.unwrap_or(old.len())
    };
    let mut new = Vec::new();
    for index in 0..=old.len() {
        let mut kept = old.get(index).cloned();
        let governed = machines.iter().filter(|m| position(m) == index).count();
        for assignment in assignments {
            let mut rest = assignment.machines.clone();
            rest.retain(|m| position(m) == index);
            if let Some(entry) = &mut kept
                && !rest.is_empty()
                && rest.len() == governed
            {
                *entry = assignment.entry(entry.target.clone());
                continue;
            }
            for target in targets {
                let captured = machines
                    .iter()
                    .filter(|m| position(m) >= index && target.includes(m));
                let own = rest.iter().filter(|m| target.includes(m)).count();
                if own > 0 && own == captured.count() {
                    rest.retain(|m| !target.includes(m));
                    new.push(assignment.entry(target.clone()));
                }
            }
            new.extend(rest.chunks(NAMES).map(|chunk| {
                let names = chunk.iter().map(|m| name_of(&m.metadata).to_owned());
                assignment.entry(MachineTarget {
                    machines: Some(names.collect()),
                    ..MachineTarget::default()
                })
            }));
        }
        new.extend(kept);
    }
    new
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn machines() -> Vec<TalosMachine> {
        let machine = |name: &str| {
            let role = if name == "cp" {
                "controlplane"
            } else {
                "worker"
            };
            let spec = json!({"clusterRef": {"name": "demo"}, "role": role, "approved": name != "new", "address": "node.test"});
            from_value(json!({"metadata": {"name": name, "labels": {"gpu": (name == "gpu").to_string()}}, "spec": spec})).unwrap()
        };
        ["cp", "gpu", "w1", "w2", "new"].map(machine).into()
    }

    fn cluster(installers: &Value) -> TalosCluster {
        let spec = json!({"controlPlane": {"count": 1}, "talos": {"credentialsSecretRef": {"name": "t"}}, "upgrades": {"installers": installers}});
        from_value(json!({"metadata": {}, "spec": spec})).unwrap()
    }

    fn entry(target: &Value, repository: &str) -> Value {
        json!({"target": target, "repository": repository})
    }

    fn assign<'m>(
        machines: &'m [TalosMachine],
        repository: &str,
        names: &[&str],
    ) -> Assignment<'m> {
        let named = machines
            .iter()
            .filter(|m| names.contains(&name_of(&m.metadata)));
        Assignment {
            repository: repository.to_owned(),
            extensions: Vec::new(),
            overlay: None,
            machines: named.collect(),
        }
    }

    #[test]
    fn entries_are_as_general_as_the_selection_allows() {
        let mut machines = machines();
        machines.retain(|m| m.spec.approved);
        let (workers, gpu) = (
            json!({"role": "worker"}),
            json!({"selector": {"matchLabels": {"gpu": "true"}}}),
        );
        let named = |names: &[&str]| json!({"machines": names});
        let to = |repository, names: &[&str]| assign(&machines, repository, names);
        for (old, assignments, target, expected) in [
            (
                json!([]),
                vec![to("x", &["gpu", "w1", "w2"])],
                &workers,
                json!([entry(&workers, "x")]),
            ),
            // Workers with different schematics give no installer for future workers.
            (
                json!([]),
                vec![to("x", &["gpu"]), to("y", &["w1", "w2"])],
                &workers,
                json!([
                    entry(&named(&["gpu"]), "x"),
                    entry(&named(&["w1", "w2"]), "y")
                ]),
            ),
            (
                json!([entry(&gpu, "a")]),
                vec![to("x", &["gpu"]), to("y", &["w1", "w2"])],
                &workers,
                json!([entry(&gpu, "x"), entry(&workers, "y")]),
            ),
            (
                json!([entry(&workers, "a")]),
                vec![to("x", &["gpu"])],
                &gpu,
                json!([entry(&gpu, "x"), entry(&workers, "a")]),
            ),
        ] {
            let targets = [from_value(target.clone()).unwrap()];
            let new = rewritten(&cluster(&old), &machines, &assignments, &targets);
            assert_eq!(json!(new), expected);
        }
    }

    #[test]
    fn no_other_machine_gets_another_installer() {
        let machines = machines();
        let targets = [
            json!({"role": "worker"}),
            json!({"role": "controlplane"}),
            json!({"machines": ["cp", "w1"]}),
            json!({"selector": {"matchLabels": {"gpu": "false"}}}),
        ];
        let preferred: Vec<MachineTarget> = from_value(json!(targets)).unwrap();
        let pairs = targets.iter().flat_map(|a| {
            targets
                .iter()
                .map(move |b| json!([entry(a, "a"), entry(b, "b")]))
        });
        for old in pairs.chain([json!([])]).map(|entries| cluster(&entries)) {
            // Each of the four members gets x, y or nothing. The unapproved machine gets nothing.
            for choice in 0..81 {
                let wanted =
                    |index: u32| [None, Some("x"), Some("y")][choice / 3_usize.pow(index) % 3];
                let members = || (0..).zip(&machines);
                let assignments = ["x", "y"].map(|repository| {
                    let own = members().filter(|(index, _)| wanted(*index) == Some(repository));
                    let names: Vec<_> = own.map(|(_, m)| name_of(&m.metadata)).collect();
                    assign(&machines, repository, &names)
                });
                let new = cluster(&json!(rewritten(&old, &machines, &assignments, &preferred)));
                for (index, machine) in members() {
                    let expected = wanted(index).or(old.installer_for(machine));
                    assert_eq!(
                        new.installer_for(machine),
                        expected,
                        "{:?}",
                        new.installers()
                    );
                }
            }
        }
    }
}
