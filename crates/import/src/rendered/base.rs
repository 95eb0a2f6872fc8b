//! Derives the configuration that a new machine starts with from those of the running machines.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use ichor_api::MachineRole;
use ichor_machine_config::forms::{Conflict, conflicts};
use ichor_machine_config::unknown::Unknown;
use ichor_machine_config::{base, yaml};
use itertools::Itertools as _;

use super::endpoint;
use crate::audit::WHOLE_LIST;
use crate::placeholders;
use crate::problem::Problem;
use crate::project::Project;
use crate::tree::Node;
use crate::verify::Configuration;

/// The documents of each machine that its patches must hold. No patch can set what Ichor does not know,
/// so the base keeps those parts, if there is a base and all machines of its role agree.
pub fn set_unknown_aside(
    project: &mut Project,
    all: &[Configuration],
    with_bases: bool,
) -> Vec<Vec<Node>> {
    let mut known: Vec<_> = all.iter().map(|own| own.documents.clone()).collect();
    let unknown: Vec<_> = known.iter_mut().map(Unknown::take).collect();
    if !with_bases {
        if unknown.iter().any(|own| !own.paths().is_empty()) {
            project.warnings.insert(
                "no patch can set a document or field that this release of Ichor does not know. If a newer Talos has it, add --base-dir DIR to keep it in the base."
                    .to_owned(),
            );
        }
        return all.iter().map(|own| own.documents.clone()).collect();
    }
    let machines = all.iter().zip(&unknown);
    for (machine, own) in machines.clone() {
        let peers = machines
            .clone()
            .filter(|(peer, _)| peer.role == machine.role);
        let disputed: BTreeSet<_> = peers.flat_map(|(_, its)| own.not_in(its)).collect();
        project
            .warnings
            .extend(own.lists().map(|list| format!("{list} {WHOLE_LIST}")));
        for path in own.paths() {
            if disputed.contains(&path) {
                project.omit(&machine.stem, Problem::UnknownSetting(path));
            } else {
                project.leave_with(
                    &path,
                    "only the base can contain these, because this release of Ichor does not know them or one of their fields",
                );
            }
        }
    }
    known
}

/// The base for `role`, if a machine has that role. It has the most common endpoint.
pub fn derive(all: &[Configuration], role: MachineRole) -> Result<Option<String>, Problem> {
    let mut own: Vec<_> = all.iter().filter(|own| own.role == role).collect();
    let counts = all.iter().counts_by(endpoint);
    own.sort_by_cached_key(|own| Reverse((own.is_complete(), counts[&endpoint(own)])));
    let Some(first) = own.first() else {
        return Ok(None);
    };
    let texts: Vec<_> = own.iter().map(|own| own.text.as_str()).collect();
    let text = base::derive(&texts, role)
        .filter(|_| first.is_complete())
        .ok_or(Problem::Expected(
            "configurations with the cluster's keys, because --base-dir is set",
        ))?;
    if let Some(path) = placeholders::first_reference(&yaml::parse(&text)?) {
        return Err(Problem::InFile(path, Box::new(Problem::Reference)));
    }
    match conflicts(&text).first() {
        Some(Conflict { document, other }) => {
            Err(Problem::MixedForms(document.title(), other.title()))
        }
        None => Ok(Some(text)),
    }
}
