//! Ordinary mistakes whose damage waits for the next boot or the next pod.

mod effects;

use std::time::Instant;

use ichor_api::TalosConfigPatch;
use ichor_api::common::find_condition;
use ichor_api::names::CLUSTERS_NAMESPACE;
use ichor_api::operation::OperationPhase::Complete;
use ichor_bed::cluster::{Cluster, Layout, MINUTE};
use ichor_bed::real_talos::{address, name};
use kube::ResourceExt as _;

use super::configuration::{create_patch, prepare};
use super::judge::{self, Damage};
use super::{report, run, scenario, scenario_with, until_machines, until_operations};

pub fn document(kind: &str, fields: &str) -> String {
    format!("---\n{{apiVersion: v1alpha1, kind: {kind}, {fields}}}\n")
}

fn link(mtu: u32) -> String {
    document("LinkConfig", &format!("name: eth0, mtu: {mtu}"))
}

fn dns(address: &str) -> String {
    document("KubeletConfig", &format!("clusterDNS: [{address}]"))
}

fn mirror(url: &str) -> String {
    let endpoints =
        format!(r#"[{{url: "http://10.77.0.1:5000", $patch: delete}}, {{url: "{url}"}}]"#);
    document(
        "RegistryMirrorConfig",
        &format!("name: ghcr.io, skipFallback: true, endpoints: {endpoints}"),
    )
}

/// The ports that Talos' guide opens on a control plane, and that of the lab's proxy.
fn firewall(etcd: &str) -> String {
    let rules = [
        ("kubelet", "10250", "tcp", "10.77.0.0/24"),
        ("apid", "50000, 20002", "tcp", "0.0.0.0/0"),
        ("trustd", "50001", "tcp", "10.77.0.0/24"),
        ("kubernetes", "6443", "tcp", "0.0.0.0/0"),
        ("etcd", "2379-2380", "tcp", etcd),
        ("vxlan", "4789", "udp", "10.77.0.0/24"),
    ];
    let rules = rules.map(|(name, ports, protocol, subnets)| {
        let (selector, subnets) = (
            format!("{{ports: [{ports}], protocol: {protocol}}}"),
            subnets.replace(' ', "}, {subnet: "),
        );
        document(
            "NetworkRuleConfig",
            &format!("name: {name}, portSelector: {selector}, ingress: [{{subnet: {subnets}}}]"),
        )
    });
    document("NetworkDefaultActionConfig", "ingress: block") + &rules.concat()
}

/// With segmentation offload, a veth device passes packets above the MTU of its peer.
async fn enforce_mtu(cluster: &Cluster) {
    let command = "ip link set eth0 gso_max_segs 1";
    for node in cluster.layout.nodes() {
        cluster
            .nodes
            .add_defect(node, &cluster.nodes.boots(node)[0], command);
        run(cluster, &format!("ip netns exec {} {command}", name(node))).await;
    }
}

/// The nodes that would boot with `part` in their configuration.
pub async fn keeping(cluster: &Cluster, part: &str) -> Vec<usize> {
    let mut nodes = Vec::new();
    for node in cluster.layout.nodes() {
        let (active, persistent) = cluster
            .nodes
            .client(node)
            .unwrap()
            .configurations()
            .await
            .unwrap();
        nodes.extend(persistent.unwrap_or(active).contains(part).then_some(node));
    }
    nodes
}

pub async fn until(cluster: &Cluster, name: &str, reason: &str) {
    let mut last = String::new();
    let has_reason = |all: &[TalosConfigPatch]| {
        let patch = all.iter().find(|patch| patch.name_any() == name)?;
        let ready = find_condition(&patch.status.as_ref()?.conditions, "Ready")?;
        if std::mem::replace(&mut last, ready.message.clone()) != last {
            cluster
                .terminal
                .log(format_args!("  {}: {last}", ready.reason));
        }
        (ready.reason.as_str() == reason && ready.observed_generation == patch.metadata.generation)
            .then_some(())
    };
    let what = format!("{name} to be {reason}");
    cluster
        .until(&what, 15 * MINUTE, CLUSTERS_NAMESPACE, has_reason)
        .await
        .unwrap();
}

async fn why_names(cluster: &Cluster, setting: &str) {
    let why = format!("(kubectl ichor why || true) | tr -s ' \\n' ' ' | grep -F '{setting}'");
    run(cluster, &format!("until {why}; do [ $SECONDS -lt 240 ] || {{ kubectl ichor why; exit 1; }}; sleep 5; done")).await;
}

/// Applies a patch that no machine may keep.
async fn is_caught(cluster: &Cluster, name: &str, patch: &str, value: &str, setting: &str) {
    create_patch(cluster, name, patch).await;
    is_refused(cluster, name, value, setting).await;
}

/// Waits until the patch `name` is refused because of `setting`. No machine may keep `value`.
async fn is_refused(cluster: &Cluster, name: &str, value: &str, setting: &str) {
    let started = Instant::now();
    until(cluster, name, "Refused").await;
    why_names(cluster, setting).await;
    assert_eq!(keeping(cluster, value).await, [0; 0]);
    report(&format!("a wrong {name} was kept by no machine"), started);
}

#[test]
fn four_mistakes_reach_no_second_machine_and_their_corrections_pass() {
    scenario(3, async |cluster| {
        prepare(cluster).await;
        enforce_mtu(cluster).await;
        let before = judge::Facts::of(cluster).await;
        let shared = effects::addressed("10.77.0.9");
        is_caught(
            cluster,
            "address",
            &shared,
            "10.77.0.9/24",
            "would also have the address",
        )
        .await;
        run(cluster, "kubectl delete tcp address").await;
        let nobody = "10.77.0.128/25";
        is_caught(
            cluster,
            "firewall",
            &firewall(nobody),
            nobody,
            "ports 2379 and 2380",
        )
        .await;
        is_caught(
            cluster,
            "mtu",
            &link(9000),
            "mtu: 9000",
            "spec.allow: [mtu]",
        )
        .await;
        is_caught(
            cluster,
            "dns",
            &dns("10.96.0.100"),
            "10.96.0.100",
            "new clusterDNS",
        )
        .await;

        create_patch(cluster, "mirror", &mirror("http://10.77.0.1:5001")).await;
        why_names(cluster, "since the change to RegistryMirrorConfig ghcr.io").await;
        let canary = keeping(cluster, ":5001").await[0];
        assert_eq!(
            judge::reboot(cluster, canary).await,
            [Damage::ImageIsNotPulled(canary)]
        );
        assert_eq!(keeping(cluster, ":5001").await, [canary]);

        let started = Instant::now();
        // The pause lets the corrections share their trials.
        let pause = |is_paused| {
            format!(
                r#"kubectl patch tcl main --type merge -p '{{"spec":{{"rollout":{{"paused":{is_paused}}}}}}}'"#
            )
        };
        super::agents(cluster).await;
        run(cluster, &pause(true)).await;
        create_patch(cluster, "mirror", &mirror("http://10.77.0.1:5000/v2")).await;
        until(cluster, "mirror", "Applied").await;
        run(cluster, "kubectl -n kube-system expose deploy/coredns --name second-dns --cluster-ip 10.96.0.53 --port 53 --protocol UDP").await;
        let members = [1, 2, 3]
            .map(|node| format!("{}/32", address(node)))
            .join(" ");
        let corrections = [
            ("firewall", firewall(&members)),
            ("mtu", link(1500)),
            ("dns", dns("10.96.0.53")),
        ];
        for (name, patch) in &corrections {
            create_patch(cluster, name, patch).await;
        }
        run(cluster, &pause(false)).await;
        for (name, _) in corrections {
            until(cluster, name, "Applied").await;
        }
        report("the four corrections applied", started);
        assert_eq!(judge::reboot(cluster, 2).await, []);
        assert_eq!(before.changes(cluster).await, []);
        let events = run(
            cluster,
            "kubectl get events -o custom-columns=:reason | sort -u",
        )
        .await;
        for check in ["Firewall", "ClusterDNS", "Registry"] {
            assert!(!events.contains(&format!("{check}NotChecked")));
        }
    });
}

#[test]
fn jumbo_frames_with_consent_are_repaired_during_the_stuck_reboot() {
    scenario(3, async |cluster| {
        prepare(cluster).await;
        enforce_mtu(cluster).await;
        create_patch(cluster, "mtu", &link(9000)).await;
        run(
            cluster,
            r#"kubectl patch tcp mtu --type merge -p '{"spec":{"allow":["mtu"]}}'"#,
        )
        .await;
        until(cluster, "mtu", "Applied").await;
        let leader = super::leader(cluster)
            .await
            .spec
            .unwrap()
            .node_name
            .unwrap();
        let node = if leader == "cp-2" { 3 } else { 2 };
        run(
            cluster,
            &format!("kubectl ichor reboot {} --queue", name(node)),
        )
        .await;
        until_operations(cluster, "the boot", 8 * MINUTE, |_| {
            cluster.nodes.boots(node).len() == 2
        })
        .await;
        assert_eq!(
            judge::etcd(cluster, node).await,
            Some(Damage::EtcdDoesNotRejoin(node))
        );
        why_names(cluster, "TalosConfigPatch mtu (LinkConfig eth0)").await;

        let started = Instant::now();
        create_patch(cluster, "mtu", &link(1500)).await;
        assert_eq!(judge::etcd(cluster, node).await, None);
        report("from the corrected MTU until etcd has rejoined", started);
        until_operations(cluster, "the reboot", 8 * MINUTE, |all| {
            all[0].phase() == Complete
        })
        .await;
        until(cluster, "mtu", "Applied").await;
        assert_eq!(judge::new_pods(cluster).await, []);
    });
}

fn one_node_with_previous_talos() -> Layout {
    Layout {
        previous_talos: true,
        ..Layout::control_planes(1)
    }
}

#[test]
fn one_node_reverts_a_wrong_time_server_node_ip_and_kubelet_mount() {
    scenario_with(one_node_with_previous_talos(), async |cluster| {
        prepare(cluster).await;
        let time = document(
            "TimeSyncConfig",
            "enabled: true, ntp: {servers: [10.77.0.99]}",
        );
        let node_ip = "machine: {kubelet: {nodeIP: {validSubnets: [192.0.2.0/24]}}}";
        let mount = "machine: {kubelet: {extraMounts: [{source: /proc/typo, destination: /data, type: bind, options: [bind]}]}}";
        for (name, patch, value, setting) in [
            ("time-server", time.as_str(), "10.77.0.99", "TimeSyncConfig"),
            (
                "node-ip",
                node_ip,
                "192.0.2.0/24",
                "nodeIP.validSubnets matches no address",
            ),
            (
                "kubelet-mount",
                mount,
                "/proc/typo",
                "machine.kubelet.extraMounts",
            ),
        ] {
            is_caught(cluster, name, patch, value, setting).await;
            run(cluster, &format!("kubectl delete tcp {name}")).await;
        }
        assert_eq!(judge::reboot(cluster, 1).await, []);
    });
}

#[test]
fn one_node_reports_a_dead_mirror_and_marks_the_unchecked_settings() {
    scenario_with(one_node_with_previous_talos(), async |cluster| {
        prepare(cluster).await;
        let script = format!(
            "cat >jumbo.yaml <<<'{}'; talosctl -n {} patch machineconfig -p @jumbo.yaml
            kubectl ichor config import jumbo.yaml --of main --prefix old >imported.yaml; kubectl apply -f imported.yaml
            kubectl wait tcp/old-jumbo-controlplane --for=condition=Ready --timeout=2m",
            link(9000),
            address(1)
        );
        run(cluster, &script).await;
        create_patch(cluster, "mirror", &mirror("https://10.77.0.1:5000")).await;
        why_names(cluster, "a test pull times out").await;
        run(cluster, "kubectl ichor undo tcp/mirror --yes").await;
        until_machines(cluster, "the loss to end", 3 * MINUTE, |all| {
            all[0].damage().is_none()
        })
        .await;

        create_patch(
            cluster,
            "dns",
            "machine: {kubelet: {clusterDNS: [169.254.20.10]}}",
        )
        .await;
        until(cluster, "dns", "Applied").await;
        run(cluster, "kubectl get events | grep ClusterDNSNotChecked").await;

        let proxy = r#"machine: {env: {http_proxy: "http://10.77.0.1:3128"}}"#;
        run(
            cluster,
            &format!("kubectl ichor config plan -f - <<<'{proxy}' | grep 'through the proxy'"),
        )
        .await;
        create_patch(cluster, "proxy", proxy).await;
        until(cluster, "proxy", "RebootPending").await;
        run(
            cluster,
            "kubectl ichor reboot cp-1 --allow-downtime --queue",
        )
        .await;
        until_machines(cluster, "cp-1 to boot", 10 * MINUTE, |all| {
            let ended = all[0].recovery().and_then(|record| record.boot_id.as_ref());
            let current = all[0].installer_facts().map(|facts| &facts.boot_id);
            ended.is_some() && ended != current
        })
        .await;
        why_names(cluster, "since the change to machine.env").await;
        assert_eq!(
            judge::new_pods(cluster).await,
            [Damage::ImageIsNotPulled(1)]
        );
    });
}
