//! Derives the configuration that a new machine starts with from those of the running machines.

use std::cmp::Reverse;
use std::collections::HashMap;

use ichor_api::MachineRole;
use ichor_machine_config::forms::{Conflict, conflicts};
use ichor_machine_config::{base, yaml};

use super::endpoint;
use crate::placeholders;
use crate::problem::Problem;
use crate::verify::Configuration;

/// The base for `role`, if a machine has that role. It has the most common endpoint.
pub fn derive(all: &[Configuration], role: MachineRole) -> Result<Option<String>, Problem> {
    let mut own: Vec<_> = all.iter().filter(|own| own.role == role).collect();
    let mut counts = HashMap::<_, usize>::new();
    for configuration in all {
        *counts.entry(endpoint(configuration)).or_default() += 1;
    }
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
