//! Names the nested fields of a talconfig that the conversion does not copy.

use super::links::{BOND_FIELDS, RENAMED_BOND_FIELDS};
use crate::project::Project;
use crate::tree::Node;

/// The converted keys of the mappings under each key.
fn converted(parent: &str) -> Option<&'static str> {
    Some(match parent {
        "networkInterfaces" => {
            "interface deviceSelector bond bridge wireguard vlans mtu addresses routes dhcp dhcpOptions vip"
        }
        "deviceSelector" | "deviceSelectors" => {
            "hardwareAddr permanentAddr busPath driver pciID physical"
        }
        "bond" => "interfaces deviceSelectors",
        "bridge" => "interfaces stp vlan",
        "stp" => "enabled",
        "vlan" => "vlanFiltering",
        "wireguard" => "privateKey listenPort firewallMark peers",
        "peers" => "publicKey persistentKeepaliveInterval allowedIPs endpoint",
        "vlans" => "vlanId mtu addresses routes dhcp dhcpOptions vip",
        "routes" => "network gateway source metric mtu",
        "dhcpOptions" => "ipv4 ipv6 routeMetric",
        "vip" => "ip",
        "ingressFirewall" => "rules defaultAction",
        "rules" => "name portSelector ingress",
        "extensionServices" => "name configFiles environment",
        "volumes" => "name provisioning encryption",
        "userVolumes" => "name volumeType provisioning filesystem encryption",
        "cniConfig" => "name urls flannel",
        "flannel" => "extraArgs kubeNetworkPoliciesEnabled",
        _ => return None,
    })
}

/// Reports the fields below `value`, which is at `path`, that do not become part of a patch.
pub fn report(project: &mut Project, path: &str, value: &Node) {
    let parent = path.rsplit('.').next().unwrap_or_default();
    let Some(known) = converted(parent) else {
        return;
    };
    let renamed = RENAMED_BOND_FIELDS.map(|(_, old)| old);
    let bond = BOND_FIELDS.into_iter().chain(renamed);
    let known = known.split(' ').chain(bond.filter(|_| parent == "bond"));
    let mappings = value.elements().iter().chain([value]);
    for (key, value) in mappings.flat_map(Node::members) {
        let path = format!("{path}.{key}");
        if known.clone().any(|known| known == key) {
            report(project, &path, value);
        } else {
            project.leave(&path);
        }
    }
}
