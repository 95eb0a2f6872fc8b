//! Warns about machines that are newer than this release of Ichor.

use std::collections::BTreeSet;

use ichor_api::upgrade::Component;
use ichor_upgrade::{running, untested};

use super::{Check, Found, State, check};

pub(super) fn newer(found: &Found) -> Option<Check> {
    let machines = found.machines.iter().flatten().flatten();
    let versions =
        machines.flat_map(|m| Component::ALL.map(|c| Some((c, running::version(m, c)?.minor()))));
    let newer: BTreeSet<_> = versions
        .flatten()
        .filter(|(component, version)| untested::includes(*component, *version))
        .map(|(component, version)| format!("{component} {version}"))
        .collect();
    newer.first()?;
    let message = format!(
        "machines run {}, which this release of Ichor does not know. Until you upgrade Ichor, patches cannot use new settings, and reboots do not move the virtual IP",
        Vec::from_iter(newer).join(" and ")
    );
    Some(check("machine versions", State::Warning, message))
}
