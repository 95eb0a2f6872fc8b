//! Finds jumbo frames on the way to a machine's address. A network that drops them fails only between
//! two changed machines, so no trial can show the fault.
//!
//! An MTU that the machine already has, or had before the patch, needs no consent.

use std::net::IpAddr;

use ichor_api::TalosMachine;
use serde_json::Value;

use super::{Host, Surroundings, items, texts};
use crate::ParsedPatch;
use crate::config::Config;
use crate::risk::covers;
use crate::schema::LEGACY;
use crate::wanted::{patched, reaching};

/// The MTU that every Ethernet network carries.
const STANDARD: u64 = 1500;

const KINDS: &str =
    "BondConfig BridgeConfig LinkAliasConfig LinkConfig VLANConfig machine.network.interfaces";

/// A link of a running machine.
#[derive(Clone, Debug, Default)]
pub struct Link {
    /// Its name, and then its aliases and the values by which a `deviceSelector` can match it.
    pub names: Vec<String>,
    /// The running MTU.
    pub mtu: u64,
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
    /// The names of the links that carry its frames, such as the members of a bond.
    pub parents: Vec<String>,
}

/// Whether the field or document `map` configures links.
pub fn is_part(map: &str) -> bool {
    covers(KINDS, map) || map == "machine.network"
}

/// Whether the patch value of such a field or document has an MTU above 1500.
pub(crate) fn is_jumbo(value: &Value) -> bool {
    let mut nested = items(value).chain(items(&value["vlans"]));
    value["mtu"].as_u64() > Some(STANDARD) || nested.any(is_jumbo)
}

/// Whether `patches` give jumbo frames to a link that may have the address of `machine`.
pub fn may_be_raised(patches: &[ParsedPatch], machine: &TalosMachine) -> bool {
    let reaching = reaching(patches, machine).into_iter();
    let links = settings(&patched(Config::blank(), reaching, machine, None, is_part));
    let host = Host::of(machine);
    links
        .iter()
        .any(|link| link.mtu > STANDARD && link.may_have_address_of(&host))
}

/// The static addresses of a link, in either form.
pub(super) fn addresses(link: &Value) -> impl Iterator<Item = IpAddr> {
    let all = items(&link["addresses"]).chain([&link["cidr"]]);
    let all = all.filter_map(|item| item.get("address").unwrap_or(item).as_str());
    all.filter_map(|text| text.split('/').next()?.parse().ok())
}

/// A link in a configuration.
#[derive(Default)]
struct Setting {
    /// The link has all of these names. Without any, it could be any link.
    names: Vec<String>,
    mtu: u64,
    addresses: Vec<IpAddr>,
    parents: Vec<String>,
    /// A bond or a bridge takes over the traffic of its parents. A VLAN does not.
    absorbs: bool,
}

impl Setting {
    fn new(names: Vec<String>, link: &Value) -> Self {
        let members = [
            &link["links"],
            &link["bond"]["interfaces"],
            &link["bridge"]["interfaces"],
        ];
        let parents = members
            .into_iter()
            .flat_map(texts)
            .chain(link["parent"].as_str());
        let selected = items(&link["bond"]["deviceSelectors"]).flat_map(selected_names);
        Self {
            names,
            mtu: link["mtu"].as_u64().unwrap_or_default(),
            addresses: addresses(link).collect(),
            parents: parents.map(str::to_owned).chain(selected).collect(),
            absorbs: link.get("vlanID").or(link.get("vlanId")).is_none(),
        }
    }

    fn may_have_address_of(&self, host: &Host) -> bool {
        self.addresses.is_empty() || self.addresses.iter().any(|a| host.addresses.contains(a))
    }

    fn is_among(&self, names: &[String]) -> bool {
        self.names
            .iter()
            .all(|name| names.iter().any(|other| other.eq_ignore_ascii_case(name)))
    }
}

/// The values of a `deviceSelector` that are no patterns.
fn selected_names(selector: &Value) -> Vec<String> {
    let values = selector.as_object().into_iter().flatten();
    let texts = values.filter_map(|(_, value)| value.as_str());
    let exact = texts.filter(|text| !text.contains('*'));
    exact.map(str::to_owned).collect()
}

fn settings(config: &Config) -> Vec<Setting> {
    let documents = config.iter().filter(|(entry, _)| is_part(&entry.map));
    let mut all: Vec<_> = documents
        .map(|(entry, link)| Setting::new(vec![entry.key], link))
        .collect();
    let interfaces = config.field(LEGACY, "machine.network.interfaces");
    for link in interfaces.into_iter().flat_map(items) {
        let name = link["interface"].as_str();
        let mut names = selected_names(&link["deviceSelector"]);
        names.extend(name.map(str::to_owned));
        all.extend(items(&link["vlans"]).map(|vlan| Setting {
            parents: names.clone(),
            ..Setting::new(
                Vec::from_iter(name.map(|name| format!("{name}.{}", vlan["vlanId"]))),
                vlan,
            )
        }));
        all.push(Setting::new(names, link));
    }
    all
}

/// The names of the links that carry the traffic of the machine's address, now or with `new`.
fn path(new: &[Setting], around: &Surroundings) -> Vec<String> {
    let has_address = |all: &[IpAddr]| all.iter().any(|a| around.host.addresses.contains(a));
    // Behind NAT, no link has a known address.
    let is_located = around.links.iter().any(|link| has_address(&link.addresses));
    let mut names: Vec<String> = Vec::new();
    loop {
        let is_listed = |some: &[String]| some.iter().any(|name| names.contains(name));
        let running = around.links.iter().filter(|link| {
            // Several links share a driver, so only the first name identifies a link.
            !is_located
                || has_address(&link.addresses)
                || link.names.first().is_some_and(|name| names.contains(name))
        });
        let configured = new.iter().filter(|link| {
            has_address(&link.addresses) || (link.absorbs && is_listed(&link.parents))
        });
        let running = running.flat_map(|link| link.names.iter().chain(&link.parents));
        let configured = configured.flat_map(|link| link.names.iter().chain(&link.parents));
        let Some(next) = running.chain(configured).find(|name| !names.contains(name)) else {
            return names;
        };
        names.push(next.clone());
    }
}

/// Whether `new` raises the MTU of the link with the machine's address, or of its parents, above
/// both 1500 and the running value. The values in the `accepted` configurations do not count.
pub(crate) fn is_raised(new: &Config, accepted: [&Config; 2], around: &Surroundings) -> bool {
    let accepted: Vec<_> = accepted.into_iter().flat_map(settings).collect();
    let links = settings(new);
    let path = path(&links, around);
    // Only Talos can tell which link a new alias selects.
    let is_new_alias = |name: &String| {
        let mut aliases = new
            .iter()
            .filter(|(entry, _)| entry.map == "LinkAliasConfig");
        aliases.any(|(alias, _)| name.starts_with(alias.key.trim_end_matches("%d")))
            && around.links.iter().all(|link| !link.names.contains(name))
    };
    links.iter().any(|link| {
        let is_vague =
            link.names.is_empty() || link.names.iter().chain(&link.parents).any(is_new_alias);
        let is_on_path = if is_vague {
            link.may_have_address_of(&around.host)
        } else {
            link.is_among(&path)
        };
        let running = around.links.iter();
        let running =
            running.filter(|old| old.names.first().is_some_and(|name| path.contains(name)));
        let same = running.clone().filter(|old| link.is_among(&old.names));
        let mtu = same
            .map(|old| old.mtu)
            .min()
            .or(running.map(|old| old.mtu).min());
        is_on_path
            && link.mtu > mtu.unwrap_or_default().max(STANDARD)
            && !accepted
                .iter()
                .any(|old| old.names == link.names && old.mtu >= link.mtu)
    })
}
