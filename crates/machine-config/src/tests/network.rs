//! Firewalls, MTUs, cluster DNS and registries.

use ichor_api::MachineRole::{ControlPlane, Worker};

use super::machine::{Machine, allowing, document, from_secret, inline, object};
use crate::network::cluster_dns::DnsChange;
use crate::network::mtu::Link;
use crate::network::registries::{RegistryChange, repository};
use crate::network::{Host, Surroundings};

const BASE: &str = "version: v1alpha1\nmachine:\n    type: controlplane\n";
const LAN: &str = "{subnet: 192.0.2.0/24}";
const NOBODY: &str = "{subnet: 198.51.100.0/24}";

/// A control plane whose address is on a VLAN of a bond. `cp-2` has a second address.
fn machine(documents: &str) -> Machine {
    let mut around = Surroundings::of(&object(), []);
    for (name, role, address) in [
        ("cp-2", ControlPlane, "192.0.2.2"),
        ("worker-1", Worker, "192.0.2.130:50000"),
    ] {
        let mut peer = object();
        (peer.metadata.name, peer.spec.role, peer.spec.address) =
            (Some(name.into()), role, address.into());
        around.peers.push(Host::of(&peer));
    }
    around.peers[0].addresses.insert([192, 0, 2, 200].into());
    let words = |text: &str| text.split_whitespace().map(str::to_owned).collect();
    for (names, parents, mtu) in [
        ("bond0.5", "bond0", 1500),
        ("bond0", "eth0 eth1", 1500),
        ("eth0 uplink aa:01 igb", "", 1500),
        ("eth1", "", 9000),
        ("eth2 aa:03 igb", "", 1500),
    ] {
        around.links.push(Link {
            names: words(names),
            parents: words(parents),
            mtu,
            ..Link::default()
        });
    }
    around.links[0].addresses.push([192, 0, 2, 1].into());
    let mut machine = Machine::new(&format!("{BASE}{documents}"));
    machine.surroundings = Some(around);
    machine
}

fn rule(name: &str, ports: &str, ingress: &str) -> String {
    document(
        "NetworkRuleConfig",
        &format!(
            "name: {name}, portSelector: {{ports: [{ports}], protocol: tcp}}, ingress: [{ingress}]"
        ),
    )
}

#[test]
fn a_firewall_is_held_only_if_it_newly_excludes_every_address_of_a_peer() {
    let block = document("NetworkDefaultActionConfig", "ingress: block");
    let (open, closed) = (
        rule("open", "2379-2380, 6443, 10250, 50000-50001", LAN),
        rule("a", "2380", NOBODY),
    );
    let kubespan = document("KubeSpanConfig", "enabled: true");
    let lower = "{subnet: 192.0.2.0/24, except: 192.0.2.128/25}";
    // The machine's rules, the patch, the names that it needs, and the number of warnings
    for (base, patch, names, warnings) in [
        ("", &closed, "firewall.etcd", 0),
        (
            "",
            &block,
            "firewall.etcd, firewall.trustd, firewall.kubelet, firewall.apiServer, firewall.apid",
            0,
        ),
        ("", &format!("{block}{open}"), "", 0),
        (&open, &closed, "firewall.etcd", 0),
        (&format!("{block}{open}"), &closed, "", 0),
        (&closed, &rule("b", "2380", NOBODY), "", 0),
        ("", &closed.replace("tcp", "udp"), "", 0),
        ("", &rule("a", "2381-6442, 6444-10249", NOBODY), "", 0),
        ("", &rule("a", "6443", NOBODY), "firewall.apiServer", 0),
        ("", &rule("a", "50000", NOBODY), "firewall.apid", 0),
        (
            "",
            &rule("a", "10000-11000", "{subnet: '::/0'}"),
            "firewall.kubelet",
            0,
        ),
        ("", &rule("a", "50001", lower), "firewall.trustd", 0),
        ("", &rule("a", "2380", lower), "", 1),
        (&kubespan, &closed, "", 1),
    ] {
        for parsed in [inline("a", patch), from_secret("a", patch)] {
            let plan = machine(base).plan(&[parsed]).unwrap();
            assert_eq!(
                (plan.text.is_some(), plan.closures.len()),
                (names.is_empty(), warnings),
                "{base}{patch}"
            );
            assert!(
                plan.held
                    .iter()
                    .all(|held| held.message.ends_with(&format!("[{names}]"))),
                "{plan:?}"
            );
        }
    }
    for (name, is_sent) in [("firewall.etcd", true), ("firewall.kubelet", false)] {
        let patches = [
            inline("a", &closed),
            allowing(inline("b", "machine: {}"), name),
        ];
        assert_eq!(machine("").plan(&patches).unwrap().text.is_some(), is_sent);
    }
}

#[test]
fn jumbo_frames_are_held_only_on_the_way_to_the_machines_address() {
    let link = |name| document("LinkConfig", &format!("name: {name}, mtu: 9000"));
    let legacy = |fields| format!("machine: {{network: {{interfaces: [{{{fields}}}]}}}}");
    let alias = document("LinkAliasConfig", "name: net0, selector: {match: 'true'}");
    let moved = document(
        "VLANConfig",
        "name: new, vlanID: 7, parent: eth2, addresses: [{address: 192.0.2.1/24}]",
    );
    for (patch, is_held) in [
        (link("eth0"), true),
        (link("uplink"), true),
        (link("eth1"), false),
        (link("eth2"), false),
        (link("eth0").replace("9000", "1500"), false),
        (link("eth2") + &moved, true),
        (link("net0") + &alias, true),
        (
            link("net0, addresses: [{address: 10.0.0.1/8}]") + &alias,
            false,
        ),
        (
            document("BridgeConfig", "name: br0, links: [bond0.5], mtu: 9000"),
            true,
        ),
        (
            document(
                "VLANConfig",
                "name: san, vlanID: 9, parent: bond0, mtu: 9000",
            ),
            false,
        ),
        (
            legacy("interface: bond0, vlans: [{vlanId: 5, mtu: 9000}]"),
            true,
        ),
        (
            legacy("deviceSelector: {hardwareAddr: 'AA:01'}, mtu: 9000"),
            true,
        ),
        (
            legacy("deviceSelector: {hardwareAddr: 'aa:03', driver: igb}, mtu: 9000"),
            false,
        ),
        (legacy("deviceSelector: {physical: true}, mtu: 9000"), true),
    ] {
        let plan = machine("").plan(&[inline("a", &patch)]).unwrap();
        assert_eq!(
            (plan.text.is_none(), !plan.held.is_empty()),
            (is_held, is_held),
            "{patch}"
        );
        assert!(
            machine("")
                .plan(&[allowing(inline("a", &patch), "mtu")])
                .unwrap()
                .text
                .is_some()
        );
    }
    let mut lowered = machine(&link("eth0"));
    lowered.apply(&[inline("a", &link("eth0").replace("9000", "1500"))]);
    assert!(!lowered.text.contains("9000"));
    lowered.apply(&[]);
    assert!(lowered.text.contains("9000"));
}

#[test]
fn cluster_dns_is_read_in_every_form() {
    let base = BASE.to_owned() + &document("KubeNetworkConfig", "serviceSubnets: [10.43.0.0/16]");
    for (fields, expected) in [
        ("clusterDNS: [10.43.0.10]", None),
        ("clusterDNS: [10.43.0.11]", Some(true)),
        ("config: {clusterDNS: [10.96.0.10]}", Some(false)),
        (
            "extraArgs: {cluster-dns: '10.43.0.11,169.254.20.10'}",
            Some(false),
        ),
    ] {
        let change =
            DnsChange::between(&base, &(base.clone() + &document("KubeletConfig", fields)));
        assert_eq!(change.map(|change| change.is_service), expected, "{fields}");
    }
}

#[test]
fn the_settings_of_a_mirror_affect_the_registries_that_use_it() {
    let base = BASE.to_owned()
        + &document(
            "RegistryMirrorConfig",
            "name: ghcr.io, endpoints: [{url: 'https://cache.test'}]",
        );
    let tls = document(
        "RegistryTLSConfig",
        "name: cache.test, insecureSkipVerify: true",
    );
    let change = RegistryChange::between(&base, &(base.clone() + &tls)).unwrap();
    assert_eq!(Vec::from_iter(&change.hosts), ["cache.test"]);
    assert!(change.applies("cache.test", "ghcr.io") && !change.applies("cache.test", "quay.io"));
    assert!(RegistryChange::between(&base, &base).is_none());
    assert_eq!(
        [
            "nginx:1",
            "a/b@sha256:0",
            "host:5000/a",
            "ghcr.io/a/b:1@sha256:0"
        ]
        .map(repository),
        [
            "docker.io/library/nginx",
            "docker.io/a/b",
            "host:5000/a",
            "ghcr.io/a/b"
        ]
    );
}
