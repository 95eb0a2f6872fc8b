//! The prerequisites of etcd 3.7, which arrives with Talos 1.14. The installer checks none of them.

use ichor_api::TalosMachine;
use ichor_api::conditions::UpgradeReason::EtcdIncompatible;
use ichor_api::obstacle::Obstacle;

use crate::running::name;
use crate::{Minor, Version, obstacle};

const TALOS: Minor = Minor(1, 14);
/// etcd 3.7 requires 3.6.11 or later on all members. Talos 1.13.0 has 3.6.9.
const OLDEST_PREDECESSOR: &str = "v1.13.1";
/// The release that messages name, because Sidero Labs withdrew v1.13.1.
const RECOMMENDED_PREDECESSOR: &str = "v1.13.9";

/// Besides the `experimental-` flags: those that etcd removed, those that Talos now sets and
/// refuses to override, and `cipher-suites`, which etcd rejects because Talos requires TLS 1.3.
const OUTDATED: [&str; 7] = [
    "discovery",
    "discovery-proxy",
    "feature-gates",
    "listen-client-http-urls",
    "tls-min-version",
    "watch-progress-notify-interval",
    "cipher-suites",
];

/// Whether etcd fails to start on Talos 1.14 with this key in `cluster.etcd.extraArgs`.
pub fn is_outdated_argument(name: &str) -> bool {
    name.starts_with("experimental-") || OUTDATED.contains(&name)
}

/// Whether the machine's etcd member survives the change from the Talos version `from` to `to`.
pub(crate) fn check(machine: &TalosMachine, from: &Version, to: &Version) -> Result<(), Obstacle> {
    if !machine.is_control_plane() || from.minor() >= TALOS || to.minor() < TALOS {
        return Ok(());
    }
    let name = name(machine);
    if *from < OLDEST_PREDECESSOR.parse()? {
        return Err(obstacle(
            EtcdIncompatible,
            format!(
                "{name} runs Talos {from}, whose etcd is too old for an upgrade to that of Talos {to}. Upgrade to {RECOMMENDED_PREDECESSOR} or a later patch release first, for example by adding it to spec.upgrades.via.talos"
            ),
        ));
    }
    match machine
        .installer_facts()
        .map(|facts| &facts.outdated_etcd_args)
    {
        Some(arguments) if !arguments.is_empty() => Err(obstacle(
            EtcdIncompatible,
            format!(
                "etcd would not start on {name} with Talos {to}, because of these arguments: {}. Remove them from cluster.etcd.extraArgs",
                arguments.join(", ")
            ),
        )),
        _ => Ok(()),
    }
}
