//! Warns about Talos images that are newer than this release of Ichor, or that have lost extensions.

use std::collections::BTreeSet;

use ichor_api::conditions::EXTENSIONS_LOST;
use ichor_api::upgrade::Component;
use ichor_upgrade::{compatibility, extensions, running};

use super::{Check, Found, State, check};
use crate::client::resources::{name_of, namespace_of};
use crate::ui::error::ichor;

pub(super) fn newer(found: &Found) -> Option<Check> {
    let machines = found.machines.iter().flatten().flatten();
    let versions =
        machines.flat_map(|m| Component::ALL.map(|c| Some((c, running::version(m, c)?.minor()))));
    let newer: BTreeSet<_> = versions
        .flatten()
        .filter(|(component, version)| compatibility::is_untested(*component, *version))
        .map(|(component, version)| format!("{component} {version}"))
        .collect();
    newer.first()?;
    let message = format!(
        "machines run {}, with which this release of Ichor is untested. Until you upgrade Ichor, a new setting needs an entry in spec.allow and a reboot",
        Vec::from_iter(newer).join(" and ")
    );
    Some(check("machine versions", State::Warning, message))
}

/// A machine that runs its entry of `spec.upgrades.installers` has the extensions that the spec wants.
pub(super) fn lost_extensions(found: &Found) -> impl Iterator<Item = Check> {
    found
        .machines
        .iter()
        .flatten()
        .flatten()
        .filter_map(|machine| {
            let (lost, namespace) = (
                machine.condition(EXTENSIONS_LOST)?,
                namespace_of(&machine.metadata),
            );
            let mut clusters = found.clusters.iter().flatten().flatten();
            let cluster = clusters.find(|c| {
                namespace_of(&c.metadata) == namespace
                    && name_of(&c.metadata) == machine.spec.cluster_ref.name
            });
            if cluster
                .and_then(|c| c.installer_entry(machine))
                .is_some_and(|entry| extensions::has_booted(machine, entry))
            {
                return None;
            }
            let name = name_of(&machine.metadata);
            let warning = check(
                format!("extensions of {name} in {namespace}"),
                State::Warning,
                &lost.message,
            );
            let warning = warning.with_hint(
                "Set spec.upgrades.installers to the image that you want. To list the extensions:",
            );
            Some(Check {
                commands: vec![
                    found.command(ichor("extensions list --machine", name).namespace(namespace)),
                ],
                ..warning
            })
        })
}
