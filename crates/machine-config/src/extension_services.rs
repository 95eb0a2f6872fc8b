//! The services of system extensions. Talos does not finish a boot until all of them have started.

use ichor_api::TalosMachine;

use crate::Entry;

/// The official extensions whose service waits for an `ExtensionServiceConfig`, with that service.
const NEED_CONFIGURATION: [(&str, &str); 10] = [
    ("bird2", "bird2"),
    ("cloudflared", "cloudflared"),
    ("lldpd", "lldpd"),
    ("multipath-tools", "multipathd"),
    ("nebula", "nebula"),
    ("netbird", "netbird"),
    ("newt", "newt"),
    ("nut-client", "nut-client"),
    ("tailscale", "tailscale"),
    ("zerotier", "zerotier"),
];

/// The name of the `ExtensionServiceConfig` that `extension` is known to need.
pub fn required_by(extension: &str) -> Option<&'static str> {
    NEED_CONFIGURATION
        .iter()
        .find(|(name, _)| *name == extension)
        .map(|(_, service)| *service)
}

/// The running extension of `machine` that `entry` configures.
pub(crate) fn configured_by<'m>(machine: &'m TalosMachine, entry: &Entry) -> Option<&'m str> {
    let facts = machine
        .installer_facts()
        .filter(|_| entry.map == "ExtensionServiceConfig")?;
    facts
        .extensions
        .iter()
        .map(String::as_str)
        .find(|name| required_by(name).unwrap_or(name) == entry.key)
}
