//! Finds a static address or a host name that several machines would have. No trial shows that fault,
//! because each machine can still reach most others.
//!
//! The check ignores link-local addresses, and values that the machine already has.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ichor_api::TalosMachine;
use ichor_rollout::stored::name_of;
use ichor_rules::unique::is_of_one_cluster;
use ichor_text::printable;
use serde_json::Value;

use super::{Check, Host, items, mtu};
use crate::config::Config;
use crate::risk::covers;
use crate::schema::LEGACY;
use crate::wanted::{patched, reaching};
use crate::{ParsedPatch, Seal};

const LINKS: &str = "BondConfig BridgeConfig LinkConfig VLANConfig VRFConfig WireguardConfig";

/// Something that only one machine can have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum Identity {
    /// A static address.
    #[display("the address {_0}")]
    Address(IpAddr),
    /// A host name, in lowercase.
    #[display("the host name {}", printable(_0))]
    HostName(String),
}

impl Identity {
    /// Whether the field or document `map` has to change together with this identity.
    pub fn is_set_by(&self, map: &str) -> bool {
        match self {
            Self::Address(_) => covers(LINKS, map) || mtu::is_part(map),
            Self::HostName(_) => is_host_name(map),
        }
    }

    /// Whether `host` is known to have this identity.
    pub fn is_of(&self, host: &Host) -> bool {
        match self {
            Self::Address(address) => host.addresses.contains(address),
            Self::HostName(name) => host
                .node
                .iter()
                .any(|node| crate::entry::is_within(name, node)),
        }
    }
}

/// An identity that a change would give to a second machine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{other} would also have {shown}. Give each machine a patch that names only that machine. If they must share it, add this to the patch: spec.allow: [{}]", Check::SharedIdentity.name())]
pub struct Shared {
    /// The address or host name.
    pub identity: Identity,
    /// Describes the identity without a value from a Secret.
    shown: String,
    other: String,
}

fn is_host_name(map: &str) -> bool {
    [
        "HostnameConfig",
        "machine.network",
        "machine.network.hostname",
    ]
    .contains(&map)
}

/// Whether the field or document `map` can set an identity.
pub fn is_part(map: &str) -> bool {
    covers(LINKS, map) || map == "machine.network.interfaces" || is_host_name(map)
}

/// The identities in `config`. A virtual IP, and an address of a loopback or dummy link, is none.
pub(crate) fn of(config: &Config) -> BTreeSet<Identity> {
    let documents = config
        .iter()
        .filter(|(d, _)| covers(LINKS, &d.map) && d.key != "lo");
    let interfaces = config
        .field(LEGACY, "machine.network.interfaces")
        .into_iter()
        .flat_map(items);
    let interfaces = interfaces.filter(|link| link["interface"] != "lo" && link["dummy"] != true);
    let links = documents.map(|(_, link)| link).chain(interfaces);
    let links = links.flat_map(|link| items(&link["vlans"]).chain([link]));
    let addresses = links
        .flat_map(mtu::addresses)
        .filter(|address| match address {
            IpAddr::V4(v4) => !v4.is_link_local(),
            IpAddr::V6(v6) => !v6.is_unicast_link_local(),
        });
    let name = config.field("HostnameConfig", "hostname");
    let name = name.or(config.field(LEGACY, "machine.network.hostname"));
    let name = name.and_then(Value::as_str).filter(|name| !name.is_empty());
    let name = name.map(|name| Identity::HostName(name.to_lowercase()));
    addresses.map(Identity::Address).chain(name).collect()
}

/// The identities that the text of a patch sets.
pub fn in_text(patch: &str) -> BTreeSet<Identity> {
    Config::parse(patch).as_ref().map(of).unwrap_or_default()
}

/// The identities that `patches` give to `machine`.
pub fn wanted(
    patches: &[ParsedPatch],
    machine: &TalosMachine,
    seal: Option<&dyn Seal>,
) -> BTreeSet<Identity> {
    let reaching = reaching(patches, machine).into_iter();
    of(&patched(Config::blank(), reaching, machine, seal, is_part))
}

/// The first of the `new` identities of `machine` that one of `others` has, or gets from `patches`.
pub fn shared<'m>(
    new: &BTreeSet<Identity>,
    (patches, machine): (&[ParsedPatch], &TalosMachine),
    others: impl IntoIterator<Item = &'m TalosMachine>,
    seal: Option<&dyn Seal>,
) -> Option<Shared> {
    if new.is_empty() || Check::SharedIdentity.is_skipped(patches, machine) {
        return None;
    }
    let mut others = others.into_iter().filter(|other| {
        name_of(other) != name_of(machine)
            && is_of_one_cluster(other, machine)
            && other.spec.approved
            && !other.is_being_deleted()
    });
    others.find_map(|other| {
        let (host, given) = (Host::of(other), wanted(patches, other, seal));
        let identity = new
            .iter()
            .find(|id| id.is_of(&host) || given.contains(id))?;
        let is_public = wanted(patches, machine, None).contains(identity);
        Some(Shared {
            shown: match identity {
                _ if is_public => identity.to_string(),
                Identity::Address(_) => "the same address".to_owned(),
                Identity::HostName(_) => "the same host name".to_owned(),
            },
            identity: identity.clone(),
            other: name_of(other).to_owned(),
        })
    })
}
