//! Warns about Talos images that are newer than this release of Ichor, or that have lost extensions.

use std::collections::BTreeSet;

use ichor_api::conditions::EXTENSIONS_LOST;
use ichor_api::upgrade::Component;
use ichor_upgrade::{compatibility, extensions, running};
use itertools::Itertools as _;

use super::{Check, Found, title_of, warning};
use crate::client::resources::{name_of, namespace_of};
use crate::ui::error::ichor;

pub(super) fn newer(found: &Found) -> Option<Check> {
    let machines = found.machines();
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
        newer.iter().join(" and ")
    );
    Some(warning("machine versions", message))
}

/// A machine that runs its entry of `spec.upgrades.installers` has the extensions that the spec wants.
pub(super) fn lost_extensions(found: &Found) -> impl Iterator<Item = Check> {
    found.machines().filter_map(|machine| {
        let lost = machine.condition(EXTENSIONS_LOST)?;
        let entry = found
            .cluster_of(machine)
            .and_then(|c| c.installer_entry(machine));
        if entry.is_some_and(|entry| extensions::has_booted(machine, entry)) {
            return None;
        }
        let list = ichor("extensions list --machine", name_of(&machine.metadata));
        let list = found.command(list.namespace(namespace_of(&machine.metadata)));
        let hint =
            "Set spec.upgrades.installers to the image that you want. To list the extensions:";
        let result = warning(title_of("extensions of", &machine.metadata), &lost.message);
        Some(result.with_hint(hint).with_commands([list]))
    })
}
