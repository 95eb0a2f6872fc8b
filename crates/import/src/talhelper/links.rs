//! Converts `networkInterfaces` to the documents that talhelper generates for Talos 1.12 and later.
//! The generated names and expressions must equal talhelper's, or the machine would change.

use std::net::SocketAddr;

use super::fields::list;
use crate::problem::Problem;
use crate::tree::{Node, document, map, plain, quoted};

pub const BOND_FIELDS: [&str; 19] = [
    "xmitHashPolicy",
    "lacpRate",
    "arpValidate",
    "arpAllTargets",
    "primaryReselect",
    "failOverMac",
    "adSelect",
    "miimon",
    "updelay",
    "downdelay",
    "arpInterval",
    "minLinks",
    "lpInterval",
    "packetsPerSlave",
    "numPeerNotif",
    "allSlavesActive",
    "useCarrier",
    "adActorSysPrio",
    "adUserPortKey",
];

/// The name in `BondConfig`, and the name in `networkInterfaces`.
pub const RENAMED_BOND_FIELDS: [(&str, &str); 5] = [
    ("bondMode", "mode"),
    ("arpIpTargets", "arpIPTarget"),
    ("resendIGMP", "resendIgmp"),
    ("tlbLogicalLb", "tlbDynamicLb"),
    ("peerNotifDelay", "peerNotifyDelay"),
];

pub fn documents(devices: &[Node]) -> Result<Vec<Node>, Problem> {
    let mut taken: Vec<String> = devices
        .iter()
        .map(|device| device.at("interface").string().to_owned())
        .collect();
    let mut all = Vec::new();
    for device in devices {
        let (kind, prefix) = [
            ("bond", "BondConfig", "bond"),
            ("bridge", "BridgeConfig", "br"),
            ("wireguard", "WireguardConfig", "wg"),
        ]
        .into_iter()
        .find(|(field, ..)| device.at(field).is_set())
        .map_or(("LinkConfig", "ethSel"), |(_, kind, prefix)| (kind, prefix));
        let mut name = device.at("interface").string().to_owned();
        if name.is_empty() {
            if !device.at("deviceSelector").is_set() {
                return Err(Problem::Expected(
                    "an interface or a deviceSelector in each item",
                ));
            }
            name = (0..=taken.len())
                .map(|number| format!("{prefix}{number}"))
                .find(|name| !taken.contains(name))
                .unwrap_or_default();
            taken.push(name.clone());
        }
        all.extend(alias(&name, device.at("deviceSelector")));
        let empty = document(kind, [("name", &quoted(&name))]);
        let mut link = empty.clone();
        bond(&mut link, device.at("bond"), &mut all)?;
        bridge(&mut link, device.at("bridge"));
        wireguard(&mut link, device.at("wireguard"))?;
        addressing(&mut link, device, &mut all)?;
        if link != empty || kind != "LinkConfig" {
            all.push(link);
        }
        for vlan in list(device.at("vlans"))? {
            let id = vlan.at("vlanId");
            let own = quoted(format!("{name}.{}", id.string()));
            let mut link = document(
                "VLANConfig",
                [("name", &own), ("vlanID", id), ("parent", &quoted(&name))],
            );
            addressing(&mut link, vlan, &mut all)?;
            all.push(link);
        }
    }
    Ok(all)
}

/// Copies the fields that are not zero.
fn copy(to: &mut Node, from: &Node, fields: &[&str]) {
    for field in fields.iter().filter(|field| from.at(field).string() != "0") {
        to.put(field, from.at(field));
    }
}

fn alias(name: &str, selector: &Node) -> Option<Node> {
    let mut conditions = Vec::new();
    for (field, property) in [
        ("hardwareAddr", "mac(link.hardware_addr)"),
        ("permanentAddr", "mac(link.permanent_addr)"),
        ("busPath", "link.bus_path"),
        ("driver", "link.driver"),
        ("pciID", "link.pciid"),
    ] {
        let pattern = selector.at(field).string();
        if !pattern.is_empty() {
            conditions.push(format!("glob(\"{pattern}\", {property})"));
        }
    }
    let physical = selector.at("physical");
    if physical.is_set() {
        conditions.push(format!(
            "link.type {} 1",
            if physical.is_true() { "==" } else { "!=" }
        ));
    }
    let expression = quoted(conditions.join(" && "));
    (!conditions.is_empty()).then(|| {
        document(
            "LinkAliasConfig",
            [("name", &quoted(name)), ("selector.match", &expression)],
        )
    })
}

fn bond(link: &mut Node, bond: &Node, all: &mut Vec<Node>) -> Result<(), Problem> {
    let mut members = list(bond.at("interfaces"))?.to_vec();
    for (index, selector) in list(bond.at("deviceSelectors"))?.iter().enumerate() {
        let name = format!("{}-m{index}", link.at("name").string());
        all.extend(alias(&name, selector));
        members.push(quoted(name));
    }
    link.put("links", &Node::List(members));
    let renamed = map(RENAMED_BOND_FIELDS.map(|(new, old)| (new, bond.at(old))));
    copy(link, &renamed, &RENAMED_BOND_FIELDS.map(|(new, _)| new));
    copy(link, bond, &BOND_FIELDS);
    Ok(())
}

fn bridge(link: &mut Node, bridge: &Node) {
    link.put("links", bridge.at("interfaces"));
    copy(link, bridge, &["stp.enabled"]);
    if bridge.at("vlan.vlanFiltering").is_true() {
        link.put("vlan.filtering", &plain(true));
    }
}

fn wireguard(link: &mut Node, wireguard: &Node) -> Result<(), Problem> {
    copy(
        link,
        wireguard,
        &["privateKey", "listenPort", "firewallMark"],
    );
    let peers = list(wireguard.at("peers"))?.iter().map(|from| {
        let mut peer = map([]);
        copy(
            &mut peer,
            from,
            &["publicKey", "persistentKeepaliveInterval", "allowedIPs"],
        );
        // talhelper drops an endpoint that is a host name.
        if from.at("endpoint").string().parse::<SocketAddr>().is_ok() {
            copy(&mut peer, from, &["endpoint"]);
        }
        peer
    });
    link.put("peers", &Node::List(peers.collect()));
    Ok(())
}

/// Adds the settings that devices and VLANs share.
fn addressing(link: &mut Node, device: &Node, all: &mut Vec<Node>) -> Result<(), Problem> {
    copy(link, device, &["mtu"]);
    let addresses = list(device.at("addresses"))?.iter().map(|address| {
        let length = match address.string() {
            text if text.contains('/') => "",
            text if text.contains(':') => "/128",
            _ => "/32",
        };
        map([("address", &quoted(format!("{}{length}", address.string())))])
    });
    link.put("addresses", &Node::List(addresses.collect()));
    let routes = list(device.at("routes"))?.iter().map(|from| {
        let mut route = map([]);
        if !["0.0.0.0/0", "::/0"].contains(&from.at("network").string()) {
            route.put("destination", from.at("network"));
        }
        copy(&mut route, from, &["gateway", "source", "metric", "mtu"]);
        route
    });
    link.put("routes", &Node::List(routes.collect()));
    let (name, options) = (link.at("name"), device.at("dhcpOptions"));
    for (kind, is_enabled) in [
        (
            "DHCPv4Config",
            !options.at("ipv4").is_set() || options.at("ipv4").is_true(),
        ),
        ("DHCPv6Config", options.at("ipv6").is_true()),
    ] {
        if is_enabled && device.at("dhcp").is_true() {
            let mut client = document(kind, [("name", name)]);
            copy(&mut client, options, &["routeMetric"]);
            all.push(client);
        }
    }
    if !device.at("vip.ip").is_blank() {
        all.push(document(
            "Layer2VIPConfig",
            [("name", device.at("vip.ip")), ("link", name)],
        ));
    }
    Ok(())
}
