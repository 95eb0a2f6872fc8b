//! Finds the static addresses of a configuration.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ichor_k8s::json::items;
use ichor_machine_config::patch_text::documents;

/// The addresses that only one machine may have. Machines can share link-local addresses, and those
/// of dummy and loopback links.
pub(super) fn static_addresses(text: &str) -> BTreeSet<IpAddr> {
    let documents = documents(text).unwrap_or_default();
    let links = documents.iter().flat_map(|(_, document)| {
        let interfaces = items(document, "/machine/network/interfaces");
        let interfaces =
            interfaces.filter(|link| link["dummy"] != true && link["interface"] != "lo");
        let is_link = document["kind"] != "DummyLinkConfig" && document["name"] != "lo";
        interfaces
            .flat_map(|link| items(link, "/vlans").chain([link]))
            .chain(is_link.then_some(document))
    });
    let prefixes = links.flat_map(|link| items(link, "/addresses").chain([&link["cidr"]]));
    prefixes
        .filter_map(|item| {
            item.get("address")
                .unwrap_or(item)
                .as_str()?
                .split('/')
                .next()?
                .parse()
                .ok()
        })
        .filter(|address| match address {
            IpAddr::V4(address) => !address.is_link_local(),
            IpAddr::V6(address) => !address.is_unicast_link_local(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn both_forms_count_except_for_addresses_that_machines_share() {
        let text = "machine: {network: {interfaces: [\
            {interface: eth0, addresses: [10.0.0.1/24], vlans: [{addresses: [10.0.1.1/24]}], vip: {ip: 10.0.0.9}},\
            {interface: lo, addresses: [10.9.0.1/32]}, {interface: eth1, cidr: 10.0.2.1/24}]}}\n\
            ---\n{kind: BondConfig, name: b, addresses: [{address: '2001:db8::1/64'}, {address: 169.254.1.1/32}]}\n\
            ---\n{kind: DummyLinkConfig, name: d, addresses: [{address: 10.9.0.2/32}]}\n";
        let found: Vec<_> = super::static_addresses(text)
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(found, ["10.0.0.1", "10.0.1.1", "10.0.2.1", "2001:db8::1"]);
    }
}
